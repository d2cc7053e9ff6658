"""The bases of a run that trains `cores`: the agent's own, those of its start, or newly calibrated ones.

The calibration reads only what all members have: bundled data, and the recipe's prompt and labels.
"""

from __future__ import annotations

import hashlib
import json
import logging
from os.path import commonprefix
from pathlib import Path
from typing import TYPE_CHECKING

from symphony_fl.build.components import build_row_skill, install_sources
from symphony_fl.build.sources import get_source
from symphony_fl.config.options import Recipe
from symphony_fl.data.seed_questions import read_seed_questions
from symphony_fl.learning.model.model_cache import build_once, models_folder
from symphony_fl.storage.bases import BASES, read_bases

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


def _calibrate_once(recipe: Recipe, policy: Policy, form: TaskForm) -> Path:
    """Return the cache's folder with the recipe's bases, which the agents of a machine share."""
    from symphony_fl.learning.model.calibration import calibrate_bases
    from symphony_fl.learning.model.threads import one_thread

    rows = _list_rows(recipe, policy, form)
    rank, width = policy.layout.shapes[0]

    def build(folder: Path) -> None:
        logger.info("calibrating the bases on %d rows; caching them in %s", len(rows), folder.parent)
        with one_thread():
            calibrate_bases(policy.build_probe(), rank, width, rows).save(folder)

    inputs = [VERSION, policy.base.digest.hex(), policy.base.precision, policy.layout.digest.hex(), rows]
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
