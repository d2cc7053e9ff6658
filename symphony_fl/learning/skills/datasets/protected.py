"""The division of protected units among agents.

A unit's agent is a function of that unit, the seed and public values. Balancing the shares would let one unit move
others, whose gradients would then change several agents' sums. Shares are therefore unequal, and may be empty.
"""

from __future__ import annotations

from functools import lru_cache

import numpy as np

from symphony_fl.data.errors import DataError
from symphony_fl.data.examples import Examples
from symphony_fl.data.units import Unit, fold_name, group_units, read_name
from symphony_fl.learning.skills.datasets.row_sets import Partition, RowSet, hash_prompt

_HASH_RANGE = 2**64


@lru_cache(maxsize=16)
def split_units(
    rows: RowSet, test: RowSet | None, partition: Partition, column: str, labels: tuple[str, ...]
) -> list[list[Unit]]:
    """Return each agent's units, without the examples whose prompt is in `test`. Raises DataError."""
    examples = rows.examples
    if partition.column:
        examples.column(partition.column)  # raises if no row has it
    elif partition.method in ("dirichlet", "column") and not examples.answer_column:
        raise DataError(f"a {partition.method} partition of rows without answers needs partition_by")
    is_tested = np.isin(examples.hashes, [] if test is None else test.examples.hashes)
    positions = _index_public_values(test, partition.column, labels)
    numbers = examples.list_numbers()
    shares: list[list[Unit]] = [[] for _ in range(partition.agents)]
    canaries = 0
    for unit in group_units(examples, column, rows.decoys):
        if partition.agents == 1:
            agent = 0
        elif numbers[unit.indices[0]] in rows.decoys:  # they go to the auditor's peers in turn
            agent = 1 + canaries % (partition.agents - 1)
            canaries += 1
        else:
            agent = _choose_agent(examples, unit, partition, positions)
        if indices := [index for index in unit.indices if not is_tested[index]]:
            shares[agent].append(Unit(unit.name, indices))
    return shares


def _choose_agent(examples: Examples, unit: Unit, partition: Partition, positions: dict[str, int]) -> int:
    """Return a unit's agent. Its first example decides a partition by value."""
    draw = hash_prompt(f"{partition.seed} {unit.name}")
    if partition.method == "iid":
        return draw % partition.agents
    value = _read_value(examples, unit.indices[0], partition.column)
    if partition.method == "column":
        return positions.get(value, hash_prompt(f"{partition.seed} {value}")) % partition.agents
    return int(np.searchsorted(_draw_boundaries(partition, value), draw / _HASH_RANGE))


@lru_cache(maxsize=1024)
def _draw_boundaries(partition: Partition, value: str) -> np.ndarray:
    """Return the points in (0, 1) between the agents' Dirichlet shares of a value."""
    rng = np.random.default_rng([partition.seed, hash_prompt(value)])
    return np.cumsum(rng.dirichlet([partition.concentration] * partition.agents))[:-1]


def _index_public_values(test: RowSet | None, column: str, labels: tuple[str, ...]) -> dict[str, int]:
    """Return an index for each public value of the partition's column, so that the agents take them in turn."""
    values = set() if column else set(map(fold_name, labels))
    if test is not None:
        values.update(_read_value(test.examples, index, column) for index in range(len(test.examples)))
    return {value: index for index, value in enumerate(sorted(values - {""}))}


def _read_value(examples: Examples, index: int, column: str) -> str:
    """Return an example's value in a column, or its first answer if `column` is empty."""
    if column:
        return read_name(examples.get_row(index), column)
    return fold_name(next(iter(examples[index].answers), ""))
