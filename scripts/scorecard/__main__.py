"""Run the scorecard's jobs on the defaults of `symphony train`, and write docs/scorecard.md.

    python -m scripts.scorecard DATA [JOB...] [--arm NAME...] [--seed N...] [--to FOLDER]

DATA holds a folder per public dataset; docs/scorecard.md lists them. A run that FOLDER records is not repeated, and an
interrupted one resumes from `--work`. Without a job, all run.
"""

from __future__ import annotations

import argparse
from pathlib import Path

from scripts.measure import ROOT
from scripts.scorecard.jobs import JOBS
from scripts.scorecard.page import write_page
from scripts.scorecard.records import ALTERNATIVE, DEFAULTS, add_record, read_records, select_runs
from scripts.scorecard.runs import run_alternative, run_job
from symphony_fl.storage.folders import made


def main() -> None:
    """Run the jobs named on the command line."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("data", type=Path, metavar="DATA")
    parser.add_argument("jobs", nargs="*", metavar="JOB", help=", ".join(JOBS))
    parser.add_argument("--arm", nargs="+", help="by default all of a job's")
    parser.add_argument("--seed", nargs="+", type=int, help="by default one run per arm")
    parser.add_argument("--to", type=Path, default=ROOT / "docs", metavar="FOLDER", help="by default docs")
    parser.add_argument("--work", type=Path, help="by default FOLDER/runs, or build/scorecard for docs")
    options = parser.parse_args()
    if unknown := set(options.jobs) - JOBS.keys():
        parser.error(f"no job {min(unknown)!r}; the jobs are {', '.join(JOBS)}")
    data, folder = options.data.resolve(), made(options.to.resolve())
    work = (
        options.work or (ROOT / "build/scorecard" if folder == ROOT / "docs" else folder / "runs")
    ).resolve()
    for name in options.jobs or JOBS:
        arms = [DEFAULTS, *JOBS[name].arms]
        if JOBS[name].alternative:
            arms.append(ALTERNATIVE)
        if unknown := set(options.arm or ()) - set(arms):
            parser.error(f"{name} has no arm {min(unknown)!r}")
        for arm in options.arm or arms:
            first = [one["seed"] for one in select_runs(read_records(folder), name, DEFAULTS)[:1]]
            for seed in [0] if arm == ALTERNATIVE else options.seed or first or [0]:
                records = read_records(folder)
                if any(one["seed"] == seed for one in select_runs(records, name, arm)):
                    continue
                add_record(
                    folder,
                    run_alternative(name, data, work)
                    if arm == ALTERNATIVE
                    else run_job(name, arm, seed, data, work, records),
                )
                write_page(folder)
    write_page(folder)


if __name__ == "__main__":
    main()
