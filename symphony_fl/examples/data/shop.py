"""A help desk for `symphony train --env shop.py:Shop`. Its customers and requests are model-written."""

import random

READ_ONLY = ["find_order", "track_order"]  # `chat` asks before any other call

NAMES = "Ada Bruno Chen Dara Elif Femi Greta Hugo Ines Jonas Kira Luis Mei Noor Omar Pia Raj Sana Theo Uma".split()
FAMILIES = (
    "Quill Baker Novak Silva Sato Meyer Khan Rossi Dubois Larsen Mensah Ortiz Walsh Ito Berg Costa".split()
)
REQUESTS = {
    "cancel": [
        "Please cancel my order.",
        "I changed my mind, do not send it.",
        "I no longer want what I bought.",
    ],
    "track": ["Where is my parcel?", "When will my order arrive?", "I am still waiting for my delivery."],
}
INTRODUCTIONS = ["I am {name}. {request}", "{request} My name is {name}.", "This is {name}. {request}"]


class Shop:
    """Each request needs the order's number, which only a search reveals."""

    kinds = tuple(REQUESTS)

    def reset(self, kind: str, seed: int) -> str:
        """Make up the orders and return a request."""
        rng = random.Random(seed)
        names = [f"{name} {family}" for name in NAMES for family in FAMILIES]
        self.orders = dict(zip(names, rng.sample(range(100, 1000), len(names)), strict=True))
        name = rng.choice(names)
        self.wanted = kind, self.orders[name]
        self.actions: list[tuple[str, int]] = []
        return rng.choice(INTRODUCTIONS).format(name=name, request=rng.choice(REQUESTS[kind]))

    def find_order(self, name: str) -> str:
        """Find a customer's order.

        Args:
            name: The customer's full name.
        """
        return f"order {self.orders[name]}" if name in self.orders else "No such customer"

    def cancel_order(self, order: int) -> str:
        """Cancel an order.

        Args:
            order: Its number.
        """
        return self._act("cancel", order, "Your order is cancelled")

    def track_order(self, order: int) -> str:
        """Tell when an order arrives.

        Args:
            order: Its number.
        """
        return self._act("track", order, "Your order arrives on Friday")

    def get_reward(self) -> float:
        """Pay for the wanted action, if it is the only one."""
        return float(self.actions == [self.wanted])

    def _act(self, kind: str, order: int, outcome: str) -> str:
        if order not in self.orders.values():
            return "No such order"
        self.actions.append((kind, order))
        return outcome
