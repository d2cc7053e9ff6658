"""Container limits, read from directory trees laid out like Linux's."""

from __future__ import annotations

from pathlib import Path

import psutil
import pytest

from symphony_fl.learning.model.free_memory import read_cgroup_cores, read_cgroup_memory, read_free_memory

V2 = {
    "pod/app/memory.max": "max",
    "pod/app/cpu.max": "max 100000",
    "pod/memory.max": "1000",
    "pod/memory.current": "700",
    "pod/memory.stat": "anon 500\nactive_file 50\ninactive_file 150",
    "pod/cpu.max": "250000 100000",
}
V1 = {
    "memory/memory.limit_in_bytes": "1000",
    "memory/memory.usage_in_bytes": "700",
    "memory/memory.stat": "inactive_file 1\ntotal_inactive_file 200",
    "cpu/cpu.cfs_quota_us": "250000",
    "cpu/cpu.cfs_period_us": "100000",
    "cpu/pod/cpu.cfs_quota_us": "-1",
    "cpu/pod/cpu.cfs_period_us": "100000",
}


@pytest.mark.parametrize(
    ("groups", "files"), [("0::/pod/app", V2), ("4:memory:/pod\n1:cpu,cpuacct:/pod", V1)]
)
def test_limits_of_enclosing_cgroups_apply(tmp_path: Path, groups: str, files: dict[str, str]) -> None:
    tree = {"proc/self/cgroup": groups} | {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in tree.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text + "\n")
    assert list(read_cgroup_memory(tmp_path)) == [500]
    assert list(read_cgroup_cores(tmp_path)) == [2]


def test_a_system_without_cgroups_has_no_limits(tmp_path: Path) -> None:
    assert [*read_cgroup_memory(tmp_path), *read_cgroup_cores(tmp_path)] == []


def test_free_memory_is_part_of_the_physical_memory() -> None:
    assert 0 < read_free_memory() < psutil.virtual_memory().total
