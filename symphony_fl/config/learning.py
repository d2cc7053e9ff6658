"""Options of how an agent learns: model, adapter, learner, tasks, memory, curriculum, self-play, reward."""

from __future__ import annotations

import re
from typing import ClassVar, Literal

from symphony_fl import registry
from symphony_fl.config.option import ComponentOptions, Options, option, stored_value
from symphony_fl.config.rows import RowsOptions
from symphony_fl.config.trl import TRLConfigOptions


class ModelOptions(Options):
    """The base model: frozen, the same on every agent."""

    name: str = option("tiny", "tiny, smollm2, a Hugging Face causal LM, or a folder that holds one")
    revision: str = option("", "branch, tag or commit of a Hugging Face model; empty: its default")
    quantization: Literal["none", "nf4"] = option(
        "none", "nf4 loads the base model in 4 bit through bitsandbytes"
    )
    dtype: Literal["float32", "bfloat16", "float16"] = option("float32", "type of the frozen weights")
    autocast: bool = option(
        False,
        "multiply in bfloat16 where that is faster: for a float32 Llama or Granite with AMX or AMD's AVX-512",
    )
    device: str = option("cpu", "torch device: cpu, cuda, cuda:1 or mps; auto: the GPUs if PyTorch finds any")


_EARLIER_RUN = re.compile(r"run:([A-Za-z0-9][A-Za-z0-9._-]{0,127})")


class AdapterOptions(Options):
    """The trainable adapter."""

    kind: Literal["lora", "lora_fa", "lora_sb", "cores"] = option(
        "lora",
        "lora: both factors; lora_fa: B alone, A is drawn from the seed; lora_sb: an r x r core between the weights' "
        "singular vectors; cores: an r x 2.5 r core between bases that are calibrated on bundled text",
    )
    rank: int = option(8, "rank r of the adapter", low=1, high=1024)
    ranks: list[int] = option(
        [],
        "per-agent ranks, repeated cyclically; agents of different ranks share only tasks and rewards; "
        "empty: adapter.rank",
    )
    alpha: float = option(16.0, "LoRA alpha; the adapter is scaled by alpha / r", above=0)
    targets: list[str] = option(["all-linear"], "names of the adapted modules, or all-linear")
    layers: int = option(0, "number of last layers that are adapted, at most; 0: all", low=0, high=1024)
    start: str = option(
        "",
        "initial adapter: absolute path of a PEFT adapter, or of a finished run whose adapters are averaged; rank, "
        "alpha, targets and layers are read from it; run:NAME: the adapter that the devices hold from that run; "
        "empty: a new adapter",
    )

    @property
    def earlier_run(self) -> str:
        """The name of the run on the devices that `start` refers to, or empty."""
        match = _EARLIER_RUN.fullmatch(self.start)
        return match[1] if match else ""


class LearnerOptions(ComponentOptions):
    """Common learner options."""

    steps: int = option(4, "GRPO steps per round", low=0)
    prompts: int = option(16, "tasks per step", low=1)
    samples: int = option(8, "completions per task (the group, G)", low=2)
    learning_rate: float = option(3e-3, "AdamW's learning rate", above=0, high=1)
    beta1: float = option(0.9, "AdamW's first-moment decay", low=0, high=0.9999)
    beta2: float = option(0.95, "AdamW's second-moment decay", low=0, high=0.99999)
    weight_decay: float = option(0.0, "AdamW's decoupled weight decay", low=0, high=1)
    clip_low: float = option(0.2, "the ratio is clipped to at least 1 - clip_low", above=0, high=1)
    clip_high: float = option(
        0.28,
        "the ratio is clipped to at most 1 + clip_high; under TRL's cispo loss to clip_high, by default 5",
        above=0,
        high=10,
    )
    kl: float = option(0.0, "weight of the KL divergence to the base model", low=0, high=10)
    normalization: Literal["dr_grpo", "token", "sequence"] = option(
        "dr_grpo", "how token losses are averaged"
    )
    scale_rewards: Literal["none", "group"] = option(
        "none", "divide advantages by the group's standard deviation, or not"
    )
    max_grad_norm: float = option(1.0, "maximum gradient norm", above=0)
    max_new_tokens: int = option(16, "longest completion, in tokens", low=1, high=32768)
    temperature: float = option(1.0, "sampling temperature while learning", above=0, high=10)
    inner_epochs: int = option(1, "optimizer steps per batch of rollouts", low=1, high=100)


class GRPOOptions(LearnerOptions):
    """Built-in GRPO loop, optimized for many short rounds."""

    name: Literal["grpo"] = "grpo"
    prompts: int = option(16, "tasks per step that are sampled; 0: only learner.supervised", low=0)
    optimizer: Literal["adamw", "whitened"] = option(
        "adamw", "whitened: orthogonalized momentum that damps the directions common to all tokens"
    )
    one_component: bool = option(
        False, "a round of whitened steps changes only the strongest rank component of each LoRA factor"
    )
    backtrack: bool = option(
        False, "undo a round's change that blows up the loss, and retry it at half the length"
    )
    interpolation: float = option(
        1.0,
        "share of the learned change that the adapter keeps (WiSE-FT); training continues from the whole change",
        low=0.1,
        high=1,
    )
    ratio: Literal["clipped", "truncated", "none"] = option(
        "clipped",
        "importance ratio for off-policy tokens: clipped as in PPO, truncated at ratio_cap, or none",
    )
    ratio_cap: float = option(2.0, "maximum importance ratio (ratio=truncated)", low=1, high=100)
    supervised: int = option(
        0, "rows per step whose answers are supervised targets (eq. 7); needs tasks.rows with answers", low=0
    )
    supervise: Literal["all", "unsolved"] = option(
        "all",
        "unsolved: each supervised row is attempted once and taught only if that fails, as is a GRPO prompt without a "
        "right sample",
    )
    supervised_weight: float = option(1.0, "weight of the supervised loss", above=0, high=100)
    weights: list[float] = option(
        [], "each agent's relative share of the supervised rows and of the merged change; empty: equal"
    )
    adjust_logits: bool = option(
        False, "correct the supervised loss for each agent's label frequencies; needs tasks.rows.labels"
    )
    schedule: Literal["constant", "linear"] = option(
        "constant", "learning rate schedule; linear decays towards 0 over the rounds"
    )
    warmup: int = option(0, "steps over which the learning rate rises linearly", low=0)
    kl_correction: bool = option(
        False, "weight the KL term by the importance ratio, as TRL's use_bias_correction_kl does"
    )
    kl_reference: Literal["base", "start"] = option(
        "base", "reference of the KL term: the base model, or the run's initial adapter"
    )
    truncation_penalty: float = option(
        0.0, "subtracted in training from the reward of a completion that max_new_tokens cuts off", low=0
    )
    objective: Literal["reward", "likelihood"] = option(
        "reward",
        "maximize each task's mean reward, or its logarithm (MaxRL), which weights rarely solved tasks up",
    )
    explore: int = option(
        0,
        "first turns at each of which one more episode per task calls an unused tool; needs an environment or tools",
        low=0,
        high=64,
    )


class TRLOptions(LearnerOptions):
    """TRL's GRPOTrainer."""

    name: Literal["trl"] = "trl"
    config: TRLConfigOptions = option(TRLConfigOptions(), "extra GRPOConfig settings")


registry.add("learners", (GRPOOptions, TRLOptions))


class TaskOptions(Options):
    """Training and evaluation tasks."""

    skills: list[str] = option(
        ["reverse", "sort", "duplicate", "next", "swap", "rotate", "max", "min", "add", "subtract"],
        "skills of the run; every agent is evaluated on all of them",
    )
    sources: list[str] = option(
        [],
        "datasets for benchmark skills, as skill=folder-or-hub-name:split; empty: bundled model-written "
        "samples",
    )
    tests: list[str] = option(
        [], "test splits for benchmark skills, in the form of sources; empty: a held-out tenth of sources"
    )
    rows: list[RowsOptions] = option([], "skills defined by your own data")
    prompt: Literal["few_shot", "chat"] = option(
        "few_shot",
        "few_shot: plain lines with worked examples; chat: messages, by the chat template of an instruct model",
    )
    system: str = option("", "system prompt, placed before the skill's instruction (prompt=chat)")
    thinking: bool = option(
        False,
        "enable the model's thinking mode (prompt=chat); thinking tokens count towards "
        "learner.max_new_tokens",
    )
    tool_format: Literal["text", "native", "short"] = option(
        "text",
        "form of the tools and calls in rows (prompt=chat); `symphony train` sets that of episodes: native if the "
        "chat template has a form, or else short, as name(key=value); text is Hermes's JSON",
    )
    split: Literal["disjoint", "all"] = option(
        "disjoint",
        "disjoint: each agent trains on its own share of the skills only; all: every agent trains on all",
    )
    turns: int = option(
        0,
        "rounds spent on one skill before switching to the next; 0: all skills at once",
        low=0,
    )
    held_out: int = option(30, "held-out tasks per skill", low=1, high=500)
    held_out_seed: int = option(1234, "seed of the held-out tasks: the same in every recipe compared", low=0)
    evaluate_every: int = option(
        5, "evaluation interval in rounds; the start and end are always evaluated", low=1
    )
    validation: int = option(
        0,
        "rows of each skill in tasks.rows, at most a tenth, that are set aside to follow training and to select the "
        "best adapter; 0: none, and the better of the initial and the last adapter is exported",
        low=0,
        high=10000,
    )
    validate_every: int = option(1, "validation interval in rounds", low=1)
    patience: int = option(0, "validations without improvement after which the run stops; 0: never", low=0)
    order: Literal["random", "shuffled"] = option(
        "random",
        "random: rows are drawn with replacement; shuffled: the supervised rows, or else the prompts, go through "
        "each agent's rows in epochs",
    )
    unseen: list[str] = option([], "untrained skills, evaluated before the first and after the last round")
    harder: list[str] = option(
        [],
        "untrained difficulty levels, evaluated like unseen skills; skill:difficulty, such as reverse_long:9",
    )


class NoMemoryOptions(ComponentOptions):
    """Attempts are forgotten."""

    name: Literal["none"] = "none"


class EpisodicOptions(ComponentOptions):
    """Store episodes in SQLite in the agent's state directory."""

    name: Literal["episodic"] = "episodic"
    capacity: int = option(20000, "maximum stored episodes per agent", low=1)
    window: int = option(20, "rounds of history used by the curriculum", low=1)
    discount: float = option(0.7, "per-round discount factor for episode counts", above=0, high=1)
    replay: float = option(0.0, "fraction of each batch replayed from memory", low=0, high=1)
    recall: Literal["stored", "similar", "summary"] = option(
        "stored",
        "tasks to replay; stored: partly solved tasks; similar: solved tasks closest to fresh ones; "
        "summary: new tasks at the recorded skills and levels",
    )


registry.add("memories", (NoMemoryOptions, EpisodicOptions))


class UniformOptions(ComponentOptions):
    """Sample skills and difficulties uniformly."""

    name: Literal["uniform"] = "uniform"


class LearnabilityOptions(ComponentOptions):
    """Prefer tasks that the agent solves only sometimes."""

    name: Literal["learnability"] = "learnability"
    floor: float = option(0.1, "fraction of tasks sampled uniformly", low=0, high=1)
    mastery: float = option(0.8, "success rate that unlocks the next difficulty", above=0, high=0.99)
    by: Literal["skill", "cell"] = option(
        "skill",
        "skill: sample skills equally, and also unlock a level once one of its tasks is solved; cell: "
        "weight all unlocked levels of all skills jointly",
    )


registry.add("curricula", (UniformOptions, LearnabilityOptions))


class NoSelfPlayOptions(ComponentOptions):
    """Tasks are given."""

    name: Literal["none"] = "none"
    summary: ClassVar[str] = "off"  # the plan's line


class SelfPlayOptions(ComponentOptions):
    """Common self-play options."""

    bootstrap: int = option(100, "supervised steps that teach the initial adapter the proposal format", low=0)
    bootstrap_batch: int = option(32, "bootstrap batch size; half are proposals", low=2, high=4096)
    bootstrap_rate: float = option(0.01, "initial bootstrap learning rate; decays to 0", above=0, high=1)
    # The most that a bootstrap changed a parameter in the agents' states, instead of in the initial adapter.
    bootstrap_change: float = stored_value(0.0)
    group: int = option(4, "proposals per skill and difficulty drawn", low=2)
    weight: float = option(0.1, "weight of the proposer loss relative to the solver loss", low=0, high=10)
    kl: float = option(
        0.0,
        "weight of the proposer's KL divergence from the initial adapter",
        low=0,
        high=100,
    )
    most: float = option(
        2.0,
        "maximum proposals per step to obtain distinct tasks, as a multiple of learner.prompts",
        low=1,
        high=8,
    )
    examples: int = option(0, "solved tasks from memory shown to the proposer as examples", low=0, high=16)


class CellsOptions(SelfPlayOptions):
    """The model writes tasks of the skill and difficulty that the curriculum draws."""

    name: Literal["cells"] = "cells"
    share: int = option(0, "tasks shared with neighbours per round", low=0, high=32)
    relabel: bool = option(
        False,
        "accept a proposal at its actual difficulty when that differs from the requested one",
    )
    agreement: float = option(
        0.5,
        "share of the solver's samples that must give a proposal's answer, where no program computes it",
        above=0,
        high=1,
    )


class FreeOptions(SelfPlayOptions):
    """The model chooses skill and difficulty, too; collapses to few of them (shown for comparison)."""

    name: Literal["free"] = "free"


class GroundedOptions(SelfPlayOptions):
    """The model writes and checks questions about the passages of `tasks.rows` documents."""

    name: Literal["grounded"] = "grounded"
    bootstrap: int = option(52, "supervised steps on the bundled seed questions, before round 1", low=0)
    bootstrap_batch: int = option(6, "seed questions per bootstrap step", low=1, high=4096)
    bootstrap_rate: float = option(1e-3, "initial bootstrap learning rate; decays to 0", above=0, high=1)
    passages: int = option(
        8, "passages per round; 0: only the warm start, then cloze questions", low=0, high=4096
    )
    group: int = option(4, "proposals per passage", low=2, high=256)
    checks: bool = option(
        True, "reject questions that leak their answer, fail the round trip or need no passage"
    )
    agreement: float = option(
        0.75, "share of the solver's samples that must give the proposed answer", above=0, high=1
    )

    @property
    def summary(self) -> str:
        """The plan's line."""
        return "on" if self.passages else "off, after a warm start on bundled questions"


class QueriesOptions(ComponentOptions):
    """Queries are sampled from the database of `tasks.rows`, in the shapes that the solver needs."""

    name: Literal["queries"] = "queries"
    summary: ClassVar[str] = "on: queries are sampled from the tables"
    written: float = option(
        0.5, "share of the supervised targets whose question `tasks.rows.writer` writes", above=0, high=1
    )


class RequestsOptions(ComponentOptions):
    """Calls are sampled from the tools of `tasks.rows`, and a model plays the user who asks for them."""

    name: Literal["requests"] = "requests"
    summary: ClassVar[str] = "on: dialogues are written for sampled calls"
    bootstrap: int = option(
        192,
        "supervised steps that teach the writer, once per model; 0: the base model writes",
        low=0,
        high=10_000,
    )
    group: int = option(2, "attempts at each turn, and the size of the writer's GRPO groups", low=2, high=64)
    weight: float = option(
        0.0, "factor on the rate of the writer's GRPO steps; 0: it is frozen", low=0, high=100
    )
    fraction: float = option(
        0.5, "share of a step that --examples leave to written dialogues; 0: none is written", low=0, high=1
    )
    unserved: float = option(0.15, "share of requests that no tool serves", low=0, high=0.4)
    incomplete: float = option(
        0.3, "share of dialogues whose first turn lacks a required value", low=0, high=1
    )


class VotesOptions(ComponentOptions):
    """The solver's confident votes label the rows of `tasks.rows` that have no answer."""

    name: Literal["votes"] = "votes"
    summary: ClassVar[str] = "on: confident votes label the rows without answers"
    pool: int = option(48, "unlabelled rows that an agent votes on per round", low=1, high=4096)
    fraction: float = option(0.75, "largest share of a step that voted rows fill", above=0, high=1)
    confidence: float = option(
        0.6,
        "least probability of an accepted label, or share of the samples that agree on an answer",
        low=0,
        high=1,
    )
    balance: float = option(
        1.0,
        "largest shift of a label's log-probability towards its share in the labelled rows; 0: none",
        low=0,
        high=100,
    )
    warmup: int = option(4, "rounds on the labelled rows alone, before the first vote", low=0)


class PromptsOptions(ComponentOptions):
    """The base model writes prompts like those of `tasks.rows`, and the rewards judge their answers."""

    name: Literal["prompts"] = "prompts"
    summary: ClassVar[str] = "on: the base model writes further prompts"
    examples: int = option(4, "rows shown to the proposer", low=1, high=16)
    fraction: float = option(0.5, "largest share of a step's prompts that are written", above=0, high=1)


registry.add(
    "proposers",
    (
        NoSelfPlayOptions,
        CellsOptions,
        FreeOptions,
        GroundedOptions,
        QueriesOptions,
        VotesOptions,
        PromptsOptions,
        RequestsOptions,
    ),
)


class LocalRewardOptions(ComponentOptions):
    """An agent's own rewards alone."""

    name: Literal["local"] = "local"


class SharedRewardOptions(ComponentOptions):
    """Also use a windowed, delayed average of all agents' rewards (section 5.2 (4))."""

    name: Literal["shared"] = "shared"
    use: Literal["baseline", "proposer", "both", "curriculum"] = option(
        "baseline",
        "apply the shared reward to the advantage baseline, the proposer's learnability, both, or the "
        "curriculum (more practice on the network's weakest skills)",
    )
    reach: Literal["own", "network"] = option(
        "own",
        "skills available to the curriculum: the agent's own, or all in the network",
    )
    weight: float = option(0.2, "weight of the shared reward", low=0, high=1)
    window: int = option(5, "averaging window, in rounds", low=1)
    delay: int = option(1, "rounds before the current one at which the window ends", low=1)
    trim: float = option(
        0.25,
        "share of the agents cut at each end of the average, since rewards are self-reported",
        above=0,
        high=0.49,
    )
    probes: int = option(
        0,
        "evaluation-only tasks per probed skill; their rewards are reported instead of training rewards",
        low=0,
    )
    probed: int = option(4, "skills probed per round, in rotation", low=1)


registry.add("rewards", (LocalRewardOptions, SharedRewardOptions))
