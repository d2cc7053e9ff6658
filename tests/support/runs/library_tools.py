"""Tools with a catalogue, a chain with random ids, and a pair that only a verb tells apart."""

import random
from typing import Literal

DISPOSABLE = True
BOOKS = ["Emma", "Dune", "Middlemarch", "Little Women"]


class Library:
    def __init__(self):
        self._ids = set()

    def list_stock(self):
        """List the stock."""
        return {"titles": BOOKS, "rooms": ["Attic", "East Wing"]}

    def find_book(self, title: str):
        """Find a book."""
        if title.title() not in BOOKS:
            return "No match"
        self._ids.add(number := random.randrange(1000, 9999))
        return f"id {number}"

    def lend(self, book_id: int, days: int):
        """Lend a book."""
        return "Lent" if book_id in self._ids else "Unknown id"

    def set_door(self, place: str, state: Literal["open", "shut"]):
        """Set a door to open or shut."""
        names = {"attic": "Attic", "loft": "Attic", "east wing": "East Wing"}
        return f"{names[place.lower()]} is {state}"

    def add_chairs(self, count: int, note: str = ""):
        """Add chairs."""
        return "Done"

    def remove_chairs(self, count: int):
        """Remove chairs."""
        return "Done"
