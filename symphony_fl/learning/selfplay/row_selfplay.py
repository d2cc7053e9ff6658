"""Self-play seeded by a user's rows (eq. 5 and 6).

At the start of a round:

 1. The curriculum draws seed rows. The proposer sees inputs of the seed's level with their answers, and writes new
    inputs for the seed's answer. The label therefore comes from the user's data, never from the model.
 2. The solver answers each new input without seeing the label. A proposal is accepted if enough samples score full
    marks; with the `python` metric the executor decides that.
 3. The proposer is rewarded for the learnability of accepted proposals, in the round's first optimizer step.
 4. Accepted proposals replace up to half of the real rows of the round's GRPO batches.

Proposals derive from private rows, so they are never shared with neighbours.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np

from symphony_fl.learning.prompts.context import readable
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.batches import Anchor, Scored
from symphony_fl.learning.rl.grpo_loss import group_advantages
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.sampling import Rollout
from symphony_fl.learning.selfplay.label_check import ROUND_TRIP, confirm_labels
from symphony_fl.learning.selfplay.proposers import proposal_rewards
from symphony_fl.learning.selfplay.scoring import ProposalScoring, record_proposals
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skipped import PromptTooLong
from symphony_fl.learning.tasks.task_sampler import Sampler, draw_training_task

DEFAULT_EXAMPLES = 4
MAX_PROPOSAL_TOKENS = 256
_STREAM = 0x524F5753  # separates this random stream from others of the same seed


@dataclass(frozen=True)
class RowProposer(ProposalScoring):
    """Writes and checks new inputs for the answers of an agent's rows.

    Attributes
    ----------
    sampler : draws the seed rows.
    seeds, group : seed rows per round, and proposals per seed row.
    examples : rows shown to the proposer, the seed included.
    agreement : share of the solver's samples that must give the target answer.
    """

    sampler: Sampler
    seeds: int
    group: int
    examples: int
    agreement: float
    weight: float
    anchor: Anchor | None
    shared: Mapping[str, float]
    shared_weight: float
    seed: int

    def propose(self, gradient: PolicyGradient, round: int, meter: Meter) -> tuple[list[Task], list[Scored]]:
        """Have the model write new inputs for the answers of sampled rows, and record the verdicts in `meter`.

        Returns the tasks whose label the solver reproduces, and the proposer's scored rollout unless `weight` is 0.
        """
        sequence = np.random.SeedSequence([self.seed, _STREAM, round])
        rng = np.random.default_rng(sequence)
        write_seed, solve_seed = sequence.generate_state(2).tolist()
        shots = [
            draw_examples(seed, self.examples, rng) for seed in self.sampler.sample(self.seeds, round, 0)
        ]
        rollout, seeds, written = write_inputs(gradient, shots, self.group, write_seed, meter)
        candidates = list(dict.fromkeys(task for task in written if task))
        rates = self.check_labels(gradient, candidates, solve_seed, meter)
        record_proposals(meter, seeds, written)
        for seed, text, task in zip(seeds, rollout.texts, written, strict=True):
            if task in rates:
                rejection = ""
            elif task:
                rejection = ROUND_TRIP
            else:
                rejection = "invalid"
            meter.record_verdict(text, seed.answer, rejection)
        times = Counter(task.prompt for task in written if task)
        success = dict.fromkeys(times, 0.0) | {
            task.prompt: self.mix_rate(task, rates[task]) for task in rates
        }
        advantages = group_advantages(proposal_rewards(written, success, times).view(-1, self.group))
        return list(rates), self.score_rollouts(gradient.digest(), [rollout], advantages)

    def check_labels(
        self, gradient: PolicyGradient, tasks: Sequence[Task], seed: int, meter: Meter
    ) -> dict[Task, float]:
        """Return the tasks whose label the solver agrees with, and its success rate on each."""
        return confirm_labels(gradient, tasks, self.agreement, seed, meter)


def draw_examples(seed: Task, count: int, rng: np.random.Generator) -> list[Task]:
    """Return up to `count` distinct training rows of the same level as the task `seed`, which comes last."""
    skill = get_skill(seed.skill)
    others = [draw_training_task(skill, rng, difficulty=seed.difficulty) for _ in range(count - 1)]
    return list(dict.fromkeys([seed, *others]))[::-1]


def write_inputs(
    gradient: PolicyGradient, shots: Sequence[Sequence[Task]], group: int, seed: int, meter: Meter
) -> tuple[Rollout, list[Task], list[Task | None]]:
    """Sample `group` new inputs after each list of example tasks, skipping lists that exceed the model's context.

    Returns the rollout and, per completion, the last example of its list and the new task (None if invalid or cut off).

    Raises
    ------
    PromptTooLong
        No list fits the model's context.
    """
    base = gradient.policy.base
    inputs = base.tokenizer([extract_input(task) for shown in shots for task in shown])["input_ids"]
    limit = min(MAX_PROPOSAL_TOKENS, max(map(len, inputs)) + 4)
    prompts = list(map(build_proposal_prompt, shots))
    fitting = readable(prompts, base.tokenizer, base.context, limit)
    if not fitting:
        raise PromptTooLong("the proposer's examples exceed the model's context; lower selfplay.examples")
    with meter.clock("generate"):
        rollout = gradient.sample([prompts[index] for index in fitting], group, seed, limit)
    seeds = [shots[index][-1] for index in fitting for _ in range(group)]
    lengths = rollout.completion_mask.sum(dim=1).tolist()
    meter.tokens += sum(lengths)
    written = [
        parse_proposal(shown, text) if length < limit else None
        for shown, text, length in zip(seeds, rollout.texts, lengths, strict=True)
    ]
    return rollout, seeds, written


def extract_input(task: Task) -> str:
    """Return the part of a task that the proposer rewrites: its last message, without the template's text."""
    skill = _get_row_skill(task)
    return skill.extract_input(skill.chat(task)[-1]["content"])


def build_proposal_prompt(examples: Sequence[Task]) -> Prompt:
    """Return a few-shot prompt that lists inputs under their answers and asks for one more input of the last answer."""
    inputs = list(map(extract_input, examples))
    text = ""
    answer = ""
    for task, shown in zip(examples, inputs, strict=True):
        if task.answer != answer:
            answer = task.answer
            text += f"\nAnswer: {answer}\n"
        text += f"Input: {shown}\n"
    multiline = any("\n" in shown for shown in inputs)
    return Prompt(f"{text.lstrip()}Input:", ("\nInput:", "\nAnswer:") if multiline else ("\n",))


def parse_proposal(seed: Task, text: str) -> Task | None:
    """Return the task `seed` with `text` as its new input and the same answer.

    Returns None if the text is empty, equals the answer, repeats a row, or is held out.
    """
    skill = _get_row_skill(seed)
    text = text.strip()
    if not text or text.casefold() in (seed.answer.casefold(), extract_input(seed).casefold()):
        return None
    prompt = skill.request(text).prompt
    example = seed.example
    if example is not None and example.messages:
        messages = (*example.messages[:-1], {"role": "user", "content": prompt})
        prompt = prompt if len(messages) == 1 else json.dumps(messages, ensure_ascii=False)
        example = replace(example, messages=messages)
    if example is not None and skill.rewards is not None:
        example = replace(example, columns=skill.derive_columns(example, text))
    task = replace(seed, prompt=prompt, origin="proposed", example=example)
    is_row = skill.restore_example(task).example is not None
    return None if is_row or skill.is_held_out(prompt) else task


def _get_row_skill(task: Task) -> PromptAnswer:
    """Return the task's registered skill, which must be one defined by a user's rows."""
    skill = get_skill(task.skill)
    assert isinstance(skill, PromptAnswer)  # checked with the recipe
    return skill
