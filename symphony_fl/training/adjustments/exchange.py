"""The gossip rule, its density and its transport."""

from __future__ import annotations

from collections.abc import Iterator

from symphony_fl.config.options import Recipe
from symphony_fl.training.choices import REMOVED, Choice
from symphony_fl.training.draft import Draft
from symphony_fl.training.facts import Facts
from symphony_fl.training.presets import select_parts

MAX_EPIDEMIC_AGENTS = 8
_TREE_CONFLICTS = ("exchange", "topology", "ledger", "requests", "guests", "adversary")
_NO_GRAPH = Choice("topology", REMOVED, "The tree replaces the graph.")


def choose_exchange(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Choose `epidemic`, or beyond `MAX_EPIDEMIC_AGENTS` the `tree` unless a choice of the user conflicts with it."""
    is_matched = matches_rate(facts)
    common = [
        Choice(
            "exchange.rule.match_rate", is_matched, "If true, a compressed round moves as far as FedAvg's."
        )
    ]
    if facts.asked.autonomous:
        common.append(Choice("exchange.transport", "iroh", "Autonomous agents have no server."))
    tree = [*select_parts("general", "tree"), *common, _NO_GRAPH]
    if facts.asked.aggregates or (is_matched and _suits_tree(facts.asked, draft.apply(tree))):
        yield from tree
        return
    yield from select_parts("general", "epidemic")
    if not is_matched:
        yield from select_parts("general", "unmatched")
    yield from common


def matches_rate(facts: Facts) -> bool:
    """Return whether the rule's outer step is matched to FedAvg's: unless the user set `eta` or disabled it."""
    rule = facts.asked.exchange.rule
    is_disabled = "exchange.rule.match_rate" in facts.context.keys and not getattr(rule, "match_rate", False)
    return rule.name in ("epidemic", "tree") and not getattr(rule, "eta", 0) and not is_disabled


def drop_unread_sections(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Remove the sections that the strategy does not use."""
    strategy = facts.asked.strategy
    for section in strategy.unread:
        yield Choice(section, REMOVED, f"The strategy {strategy.name!r} does not use it.")


def _suits_tree(asked: Recipe, with_tree: Draft) -> bool:
    """Return whether the run is large enough for relays, and has nothing that needs single updates."""
    if asked.agents <= MAX_EPIDEMIC_AGENTS or not asked.gossips or asked.asynchronous:
        return False
    return not (asked.adapter.ranks or asked.cohorts.models or with_tree.departs(*_TREE_CONFLICTS))
