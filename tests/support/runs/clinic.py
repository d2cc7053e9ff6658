"""Made-up visits of patients, for private runs. Every protected text contains `MARK`."""

import csv
import json
import random

LABELS = ["cold", "rash", "sprain"]
MARK = "zqprotected"
RARE = "Zorvax syndrome"
PUBLIC = [{"patient": "x", "text": f"public {n}", "label": LABELS[n % 3]} for n in range(6)]


def invent_visits(patients, visits=1, seed=0):
    rng = random.Random(seed)
    return [
        {
            "patient": f"P{patient}",
            "text": f"{MARK} {rng.getrandbits(30)}",
            "label": LABELS[(patient + visit) % 3],
        }
        for patient in range(patients)
        for visit in range(visits)
    ]


def save_rows(path, rows, encoding="utf-8"):
    with path.open("w", newline="", encoding=encoding) as file:
        if path.suffix == ".jsonl":
            file.writelines(json.dumps(row) + "\n" for row in rows)
        else:
            writer = csv.DictWriter(file, list(rows[0]))
            writer.writeheader()
            writer.writerows(rows)
    return str(path)
