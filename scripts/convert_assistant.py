"""The assistant job of docs/methods.md: people's requests from SNIPS (Coucke et al. 2018, CC0), and four apps.

    python scripts/convert_assistant.py FOLDER

FOLDER holds one subfolder per intent, as published in the sonos/nlu-benchmark repository. The script writes
assistant_0.jsonl to assistant_3.jsonl, with two apps each, assistant_dev.jsonl from other training requests, and
assistant_test.jsonl from SNIPS's validation requests.

Train with `--env scripts/convert_assistant.py:APPS`. Each request needs a search, whose result holds a random id, and
then an action on that id. The reward is 1 if this action is the only one taken, and otherwise 0.
"""

import argparse
import json
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

DEV_ROWS, TEST_ROWS = 25, 50  # per app
NUMBERS = ("zero", "one", "two", "three", "four", "five", "six")


class App:
    """One record that a search by its `name` finds."""

    def reset(self, name: str, stars: int | None = None, **row: Any) -> None:
        """Draw the record's id and state."""
        self._name, self._stars, self._actions = name, stars, list[tuple[Any, ...]]()
        self._id, self._is_full = random.randrange(100, 1000), random.random() < 0.5

    def get_reward(self) -> float:
        """Return whether the wanted action, and no other, was taken."""
        return float(self._actions == [self._get_wanted()])

    def _get_wanted(self) -> tuple[Any, ...]:
        return ()

    def _search(self, name: str, result: str) -> str:
        is_match = str(name).casefold().strip(" .?").removeprefix(
            "the "
        ) == self._name.casefold().removeprefix("the ")
        return result if is_match else "No match"

    def _act(self, record: int, outcome: str, *details: Any) -> str:
        if record != self._id:
            return "Unknown id"
        self._actions.append(details)
        return outcome


class Music(App):
    """Requests that name an artist."""

    def find_artist(self, name: str) -> str:
        """Find an artist.

        Args:
            name: The artist.
        """
        return self._search(name, f"id {self._id}")

    def play(self, id: int) -> str:
        """Play music.

        Args:
            id: The artist's id.
        """
        return self._act(id, "Playing")


class Weather(App):
    """Requests that name one place."""

    def find_place(self, name: str) -> str:
        """Find a place.

        Args:
            name: The place.
        """
        return self._search(name, f"id {self._id}")

    def get_forecast(self, id: int) -> str:
        """Get the weather.

        Args:
            id: The place's id.
        """
        return self._act(id, "Sunny")


class Books(App):
    """Requests that name a book and a rating."""

    def find_book(self, title: str) -> str:
        """Find a book.

        Args:
            title: The title.
        """
        return self._search(title, f"id {self._id}")

    def rate(self, id: int, stars: int) -> str:
        """Rate a book.

        Args:
            id: The book's id.
            stars: The rating.
        """
        return self._act(id, "Rated", stars)

    def _get_wanted(self) -> tuple[Any, ...]:
        return (self._stars,)


class Cinema(App):
    """Requests that name a film. The search also decides between two actions."""

    def find_film(self, title: str) -> str:
        """Find a film.

        Args:
            title: The title.
        """
        return self._search(title, f"id {self._id}, {'sold out' if self._is_full else 'seats left'}")

    def list_times(self, id: int) -> str:
        """List the times of a film with seats left.

        Args:
            id: The film's id.
        """
        return self._act(id, "8 pm", "times")

    def join_waitlist(self, id: int) -> str:
        """Wait for a film that is sold out.

        Args:
            id: The film's id.
        """
        return self._act(id, "On the list", "waitlist")

    def _get_wanted(self) -> tuple[Any, ...]:
        return ("waitlist" if self._is_full else "times",)


APPS = {"music": Music, "weather": Weather, "books": Books, "cinema": Cinema}
SLOTS = {  # the intent of each app, and the slots of which a request must have exactly one
    "music": ("PlayMusic", ("artist",)),
    "weather": ("GetWeather", ("city", "state", "country", "geographic_poi")),
    "books": ("RateBook", ("object_name",)),
    "cinema": ("SearchScreeningEvent", ("movie_name",)),
}


def read_requests(file: Path, app: str) -> Iterator[dict[str, Any]]:
    """Yield the rows of an app from a file of its intent."""
    intent, slots = SLOTS[app]
    for utterance in json.loads(file.read_bytes())[intent]:
        parts = utterance["data"]
        text = "".join(part["text"] for part in parts).encode(errors="ignore").decode().strip()
        names = [part["text"].strip(" .?") for part in parts if part.get("entity") in slots]
        ratings = [part["text"].strip().lower() for part in parts if part.get("entity") == "rating_value"]
        stars = [NUMBERS.index(one) if one in NUMBERS else int(one) for one in ratings]
        if len(names) == 1 and len(stars) == (app == "books"):
            yield {"prompt": text, "environment": app, "name": names[0], "stars": next(iter(stars), None)}


def main() -> None:
    """Convert the folder named on the command line."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path, metavar="FOLDER")
    folder, rng = parser.parse_args().folder, random.Random(0)
    files: dict[str, list[dict[str, Any]]] = {name: [] for name in ("0", "1", "2", "3", "dev", "test")}
    for index, (app, (intent, _)) in enumerate(SLOTS.items()):
        test = list(read_requests(folder / intent / f"validate_{intent}.json", app))[:TEST_ROWS]
        train = {
            row["prompt"]: row for row in read_requests(folder / intent / f"train_{intent}_full.json", app)
        }
        rows = [row for row in train.values() if row not in test]
        rng.shuffle(rows)
        files["test"] += test
        files["dev"] += rows[:DEV_ROWS]
        files[str(index)] += rows[DEV_ROWS::2]
        files[str((index + 1) % len(SLOTS))] += rows[DEV_ROWS + 1 :: 2]
    for name, rows in files.items():
        rng.shuffle(rows)
        Path(f"assistant_{name}.jsonl").write_text(
            "".join(f"{json.dumps(row)}\n" for row in rows), encoding="utf-8"
        )


if __name__ == "__main__":
    main()
