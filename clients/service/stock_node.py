"""A stock SuperNode, whose `--node-config` keys are the options of `symphony up`.

Flower starts a process for each message, so each one applies the settings anew.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from logging import INFO, WARNING
from pathlib import Path

from flwr.app import RecordDict
from flwr.common import log
from pydantic import BaseModel, ConfigDict, NonNegativeInt, ValidationError

from clients.home.homes import locate_node_home
from clients.protocol.error_replies import NodeError
from clients.protocol.flower_config import describe_unknown_keys, split_values
from clients.protocol.messages import check_protocol, config_value
from clients.service.owner_settings import apply_settings
from clients.service.service import Service
from symphony_fl.config.allowed import REAL_CELLS
from symphony_fl.config.bindings import Bindings
from symphony_fl.config.recipe import RecipeError, recipe_from_json
from symphony_fl.config.resources import parse_memory
from symphony_fl.edge.bindings import BINDING_OPTIONS, lacks_name, parse_skill_bindings
from symphony_fl.edge.device import Device, Needs, fetch_models, lock_device, store_settings
from symphony_fl.storage.folders import made
from symphony_fl.storage.private import EdgeError

_INVALID = "--node-config cannot be used; the node's log has the reason"
_HINT = "; a stock SuperNode takes these options as keys of --node-config"


class _Options(BaseModel):
    """The keys that name no file of a skill."""

    model_config = ConfigDict(alias_generator=lambda name: name.replace("_", "-"))

    model: str = ""
    source: str = ""
    real_cells: bool = False
    epsilon: float | None = None
    privacy_unit: str | None = None
    threads: NonNegativeInt = 0
    memory_limit: str = "auto"
    accelerator: str = "none"


KEYS = (
    *("partition-id", "num-partitions", "home", "label"),
    *BINDING_OPTIONS,
    *(str(field.alias) for field in _Options.model_fields.values()),
)


def answer_on_node(
    agent: int, node: Path, config: Mapping[str, object], kind: str, content: RecordDict
) -> RecordDict:
    """Handle a message under the owner's node `config`. Raises NodeError, and what `Service.answer` raises."""
    is_handshake = kind == "hello"
    if is_handshake:
        check_protocol(content)
        for warning in describe_unknown_keys(config, KEYS):
            log(WARNING, "symphony: warning: --node-config: %s", warning)
    skills = _list_row_skills(node, content, is_handshake=is_handshake)
    try:
        device, needs = _parse_config(agent, made(node), config, skills)
        with lock_device(node):
            store_settings(device, needs)
            allowed = apply_settings(node, device.models, device.sources)
        if is_handshake:
            fetch_models(device, partial(log, INFO, "symphony: %s"))
    except EdgeError as error:
        raise NodeError(f"--node-config: {str(error).removeprefix('--')}", _INVALID) from None
    try:
        return Service.on_supernode(agent, node, allowed).answer(kind, content)
    except RecipeError as error:
        if "symphony up --" not in error.public:
            raise
        raise RecipeError(f"{error}{_HINT}", error.public + _HINT) from None


def _list_row_skills(node: Path, content: RecordDict, *, is_handshake: bool) -> list[str]:
    """Return the names of the datasets in the recipe of a message's run."""
    if is_handshake:
        text = config_value(content, "recipe", str)
    else:
        text = locate_node_home(node, config_value(content, "run", str)).founding()["recipe_json"]
    return [rows.name for rows in recipe_from_json(text).tasks.rows]


def _parse_config(
    agent: int, node: Path, config: Mapping[str, object], skills: list[str]
) -> tuple[Device, Needs]:
    """Return the device that the node config describes, for a run with these datasets. Raises EdgeError."""
    try:
        options = _Options.model_validate(dict(config))
    except ValidationError as error:
        first = error.errors()[0]
        raise EdgeError(f"{first['loc'][0]} = {first['input']!r}: {first['msg']}") from None
    try:
        memory = parse_memory(options.memory_limit)
    except ValueError as error:
        raise EdgeError(f"memory-limit = {options.memory_limit!r}: {error}") from None
    sources = split_values(options.source)
    if options.real_cells:
        sources.append(REAL_CELLS)
    device = Device(
        node,
        agent,
        superlink="",
        root_certificates=None,
        insecure=False,
        threads=options.threads,
        models=split_values(options.model),
        sources=sources,
        bindings=_parse_files(config, skills),
        memory_limit=memory,
        epsilon=options.epsilon,
        privacy_unit=options.privacy_unit,
    )
    return device, Needs(accelerator=options.accelerator)


def _parse_files(config: Mapping[str, object], skills: list[str]) -> Bindings:
    """Return the owner's files. Those without a name belong to the run's only dataset. Raises EdgeError."""
    entries = {key: split_values(config.get(key, "")) for key in BINDING_OPTIONS}
    for key, values in entries.items():
        if len(skills) > 1 and any(map(lacks_name, values)):
            raise EdgeError(f"{key}: the run has the datasets {skills}; give each value as NAME=VALUE")
    skill = skills[0] if skills and skills[0].isidentifier() else "task"
    return parse_skill_bindings(list(entries.values()), skill, split_values(config.get("label", "")))
