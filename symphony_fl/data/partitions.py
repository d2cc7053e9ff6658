"""Division of one dataset's rows among simulated agents, with the partitioners of Flower Datasets."""

from __future__ import annotations

import heapq
import math
import warnings
from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from symphony_fl.data.errors import DataError

MAX_CLASSES = 10_000
"""Most distinct values of a Dirichlet partition, which scans all rows once per value."""


def partition_rows(
    values: Sequence[str], agents: int, method: str, *, concentration: float = 0.5, seed: int = 0
) -> list[NDArray[np.int64]]:
    """Return each agent's sorted row indices. The parts are disjoint, complete and not empty.

    Parameters
    ----------
    values : each row's label or group
    method : `iid` for equal random shares; `dirichlet` to divide each value's rows in proportions drawn from
        Dirichlet(`concentration`); `column` to give all rows with the same value to one agent

    Raises
    ------
    DataError
        The rows cannot be divided in this way.
    """
    if method not in ("iid", "dirichlet", "column"):
        raise DataError(f"unknown partition {method!r}; use iid, dirichlet or column")
    if not 1 <= agents <= len(values):
        raise DataError(f"cannot divide {len(values):,} rows among {agents} agents; each needs at least one")
    codes = {} if method == "iid" else {value: code for code, value in enumerate(sorted(set(values)))}
    groups = np.fromiter((codes.get(value, 0) for value in values), np.int64, len(values))
    if method == "column":
        groups = _assign_groups(groups, agents)
    elif method == "dirichlet":
        if not 0 < concentration < math.inf:
            raise DataError(f"`concentration` must be positive and finite, got {concentration}")
        if len(codes) > MAX_CLASSES:
            raise DataError(
                f"a dirichlet partition takes at most {MAX_CLASSES:,} distinct values, got {len(codes):,}; "
                "set `partition_by` to a column of categories, or use an iid partition"
            )

    import datasets
    from flwr_datasets import partitioner as partitioners

    if method == "iid":
        partitioner = partitioners.IidPartitioner(agents)
    elif method == "column":
        partitioner = partitioners.GroupedNaturalIdPartitioner("group", 1, sort_unique_ids=True)
    else:
        partitioner = partitioners.DirichletPartitioner(
            agents, "group", float(concentration), min_partition_size=1, shuffle=False, seed=seed
        )
    order = np.random.default_rng(seed).permutation(len(values))  # the partitioners cut contiguous slices
    partitioner.dataset = datasets.Dataset.from_dict({"row": order, "group": groups[order]}).with_format(
        "arrow"
    )
    try:
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", "The specified min_partition_size")
            parts = [partitioner.load_partition(agent) for agent in range(agents)]
    except ValueError as error:
        raise DataError(
            f"a {method} partition of {len(values):,} rows leaves one of {agents} agents without any; "
            "raise `concentration` or use fewer agents"
        ) from error
    return [np.sort(np.concatenate([batch["row"].to_numpy() for batch in part.iter(4096)])) for part in parts]


def _assign_groups(groups: NDArray[np.int64], agents: int) -> NDArray[np.int64]:
    """Return each row's agent. With more groups than agents, the largest goes to the agent with the fewest rows."""
    sizes = np.bincount(groups)
    if len(sizes) < agents:
        raise DataError(
            f"a column partition among {agents} agents needs as many distinct values, got {len(sizes)}; "
            "use fewer agents or another `partition_by`"
        )
    if len(sizes) == agents:
        return groups
    owners = np.empty(len(sizes), np.int64)
    loads = [(0, agent) for agent in range(agents)]
    for group in np.argsort(-sizes, kind="stable"):
        load, agent = loads[0]
        owners[group] = agent
        heapq.heapreplace(loads, (load + int(sizes[group]), agent))
    return owners[groups]
