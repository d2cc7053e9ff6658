"""The bases of a run that trains `cores`: the agent's own, those of its start, or newly calibrated ones.

The calibration reads only what all members have: bundled data, and the recipe's prompt and labels.
The bases of a run with a starter begin with its factors.
"""

from __future__ import annotations

import hashlib
import json
import logging
from os.path import commonprefix
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from symphony_fl.build.components import build_row_skill, install_sources
from symphony_fl.build.sources import find_starter, get_source
from symphony_fl.config.options import Recipe
from symphony_fl.data.seed_questions import read_seed_questions
from symphony_fl.exchange.flat import digest
from symphony_fl.learning.model.model_cache import build_once, models_folder
from symphony_fl.learning.model.model_check import choose_plain_rank
from symphony_fl.storage.bases import BASES, Bases, read_bases

if TYPE_CHECKING:
    from symphony_fl.learning.model.adapters import Policy
    from symphony_fl.learning.model.base_model import Base
    from symphony_fl.learning.model.calibration import Row
    from symphony_fl.learning.prompts.prompt import Prompt
    from symphony_fl.learning.prompts.task_form import TaskForm

logger = logging.getLogger(__name__)

VERSION = 1  # of the cached bases; raise it when `calibration.py` changes its result
CALIBRATION_ROWS = 128
SHARED_TOKENS = 8  # that are kept of the start that all prompts share, besides its first one
MAX_PROMPT_TOKENS = 96


def install_bases(
    recipe: Recipe, policy: Policy, form: TaskForm, home: Path | None, earlier: Path | None
) -> None:
    """Give the policy its bases, and store them in the state directory `home` if it has none yet.

    They come from the state directory `earlier` of the run's start if that has any. Raises FolderError and ModelError.
    """
    held = [folder for folder in (home, earlier) if folder is not None and (folder / BASES).is_file()]
    source = held[0] if held else _calibrate_once(recipe, policy, form)
    policy.load_bases(source)
    if home is not None and source != home:
        read_bases(source).save(home)


def embed_starter(policy: Policy, seed: int) -> np.ndarray:
    """Return the cores, float32 [P], that amount to the starter."""
    shape = policy.layout.shapes[0]
    taken = choose_plain_rank(policy.kind, shape[0])
    cores = policy.initial(seed)
    cores.reshape(-1, *shape)[:, :taken, :taken] = np.eye(taken)
    return cores


def _calibrate_once(recipe: Recipe, policy: Policy, form: TaskForm) -> Path:
    """Return the cache's folder with the recipe's bases, which the agents of a machine share."""
    from symphony_fl.learning.model.calibration import Group, calibrate_bases, prepend_factors
    from symphony_fl.learning.model.threads import one_thread

    base = policy.base
    rank, width = policy.layout.shapes[0]
    starter = find_starter(recipe)
    vector = starter.load(policy, logger.warning) if starter else None
    groups = starter.list_groups(base) if starter else [Group(_list_rows(recipe, policy, form))]

    def calibrate() -> Bases:
        if vector is None:
            return calibrate_bases(policy.build_lora(1), rank, width, groups)
        taken = choose_plain_rank(policy.kind, rank)
        probe = policy.build_lora(taken)
        probe.set(vector)
        factors = policy.lora.layout.split(vector)
        return prepend_factors(calibrate_bases(probe, rank - taken, width - taken, groups), factors)

    def build(folder: Path) -> None:
        logger.info("calibrating the bases, once; they are cached in %s", folder.parent)
        with one_thread():
            calibrate().save(folder)

    digests = base.digest, policy.layout.digest, b"" if vector is None else digest(vector)
    inputs = [VERSION, base.precision, [one.hex() for one in digests], groups]
    return build_once(
        models_folder(), f"bases-{hashlib.sha256(json.dumps(inputs).encode()).hexdigest()[:24]}", build
    )


def _invent_pairs(recipe: Recipe, base: Base, form: TaskForm) -> list[tuple[Prompt, str]]:
    """Return the source's made-up prompts with their answers, or else the bundled questions with theirs."""
    seeds = read_seed_questions()
    if rows := next(iter(recipe.tasks.rows), None):
        install_sources(recipe)
        texts = [text for _, text, _ in seeds]
        if tasks := get_source(rows).invent_tasks(build_row_skill(recipe, rows), texts, CALIBRATION_ROWS):
            return [(form.prompt(base, task), task.answer) for task in tasks]
    return [(form.question(base, text), answer) for _, text, answer in seeds[:CALIBRATION_ROWS]]


def _list_rows(recipe: Recipe, policy: Policy, form: TaskForm) -> list[Row]:
    """Return the tokens of the calibration's rows, without most of the start that all prompts share."""
    from symphony_fl.learning.prompts.targets import format_target
    from symphony_fl.learning.prompts.task_form import find_reply_end
    from symphony_fl.learning.rl.batches import encoded

    base = policy.base
    pairs = _invent_pairs(recipe, base, form)
    targets = [(prompt, format_target(base.tokenizer, prompt, answer)) for prompt, answer in pairs]
    text = encoded(base.tokenizer, targets, base.device, end_ids=find_reply_end(base, form))
    prompts, answers = (
        [ids[mask.bool()].tolist() for ids, mask in zip(*part, strict=True)]
        for part in ((text.prompt_ids, text.prompt_mask), (text.completion_ids, text.completion_mask))
    )
    start = max(1, len(commonprefix(prompts)) - SHARED_TOKENS)
    return [
        (prompt[:1] + prompt[start:][-MAX_PROMPT_TOKENS:], answer)
        for prompt, answer in zip(prompts, answers, strict=True)
    ]
