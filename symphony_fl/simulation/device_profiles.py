"""Profiles of a run's simulated devices: speed, memory, network link and availability.

The paper (section 6) runs on 3 to 5 consumer devices of different make. Here they are profiles: the virtual clock of
`async_gossip` uses them, and `round_time.py` computes how long a run with a round barrier would have taken on them.
"""

from __future__ import annotations

import math
import random
from collections.abc import Sequence
from dataclasses import dataclass, replace

from symphony_fl import registry
from symphony_fl.config.explain import did_you_mean
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError

BYTES_PER_MEGABIT = 125_000
# A device of speed 1 takes REFERENCE_SECONDS for a round of this many samples, the default job's.
SAMPLES_OF_SECONDS = 8 * 16 * 8
REFERENCE_SECONDS = 60.0
GENERATION = 0.5  # measured fraction of a sample's time spent on generation; the rest is training
LEAST_AVAILABLE = 0.01


@dataclass(frozen=True)
class Device:
    """A device's published peak memory bandwidth in GB/s, and its memory in bytes.

    Generating a token reads all weights once, and much of a GRPO round is generation, so bandwidth predicts a round's
    speed better than peak arithmetic. The memory is that of the smallest configuration with this bandwidth.
    """

    bandwidth: float
    memory: int


DEVICES = {
    "rtx4090": Device(1008.0, 24 << 30),
    "rtx3060": Device(360.0, 12 << 30),
    "jetson_agx_orin": Device(204.8, 32 << 30),
    "m2": Device(100.0, 8 << 30),
    "jetson_orin_nano": Device(68.0, 8 << 30),
}

PARAMETERS = {
    "smollm2": 134_515_008,
    "TinyLlama/TinyLlama-1.1B-Chat-v1.0": 1_100_048_384,
    "microsoft/phi-2": 2_779_683_840,
    "mistralai/Mistral-7B-v0.1": 7_241_732_096,
}
"""Parameter counts of the models that recipes name. Other models' counts are unknown until they are loaded."""

BYTES_OF = {"float32": 4.0, "bfloat16": 2.0, "float16": 2.0}


@dataclass(frozen=True)
class Hardware:
    """One agent's device and its connection.

    Attributes
    ----------
    speed : throughput relative to an RTX 3060
    memory : bytes; None where only a speed is known
    up, down : Mbit/s; infinite where transfers take no time
    latency : seconds added to every transfer that is not empty
    availability : fraction of time online, 0.01 to 1; an offline device neither works nor transfers
    """

    speed: float = 1.0
    memory: int | None = None
    up: float = math.inf
    down: float = math.inf
    latency: float = 0.0
    availability: float = 1.0

    def upload(self, size: float) -> float:
        """Return the seconds to upload `size` bytes: latency + size / (125,000 up), or 0 for no bytes."""
        return self.latency + size / (BYTES_PER_MEGABIT * self.up) if size else 0.0

    def download(self, size: float) -> float:
        """Return the seconds to download `size` bytes: latency + size / (125,000 down), or 0 for no bytes."""
        return self.latency + size / (BYTES_PER_MEGABIT * self.down) if size else 0.0


@dataclass(frozen=True)
class Fleet:
    """The devices of a run's agents, by agent index. All sampled times are deterministic.

    Attributes
    ----------
    seconds_per_sample : the time to generate one sample and train on it, at speed 1
    seed, jitter : durations are log-normal around their mean, drawn from (seed, agent, round); `jitter` is the standard
        deviation of the logarithm
    outage : length in seconds of the intervals in which a device is online or offline, drawn from (seed, agent,
        interval)
    """

    agents: tuple[Hardware, ...]
    seconds_per_sample: float = REFERENCE_SECONDS / SAMPLES_OF_SECONDS
    seed: int = 0
    jitter: float = 0.0
    outage: float = 300.0

    def compute(self, agent: int, round: int, generated: float, trained: float) -> float:
        """Return the compute seconds of an agent's round, from the numbers of samples generated and trained on.

        This is (g generated + (1 - g) trained) seconds_per_sample / speed x jitter, where g = GENERATION.
        """
        work = GENERATION * generated + (1 - GENERATION) * trained
        return drawn(
            work * self.seconds_per_sample / self.agents[agent].speed, self.jitter, self.seed, agent, round
        )

    def end(self, agent: int, start: float, seconds: float) -> float:
        """Return the end time of `seconds` of work begun at `start`, which pauses while the device is offline."""
        availability = self.agents[agent].availability
        if availability >= 1 or seconds <= 0:
            return start + seconds
        now = start
        interval = int(start // self.outage)
        while True:
            until = (interval + 1) * self.outage
            if random.Random(f"symphony-fl/outage/{self.seed}/{agent}/{interval}").random() < availability:
                if now + seconds <= until:
                    return now + seconds
                seconds -= until - now
            now = until
            interval = interval + 1

    def connected(self, megabits: float) -> Fleet:
        """Return the same devices with symmetric links of `megabits` Mbit/s."""
        return replace(self, agents=tuple(replace(item, up=megabits, down=megabits) for item in self.agents))


def drawn(mean: float, jitter: float, seed: int, agent: int, round: int) -> float:
    """Sample a log-normal duration with this mean and log-space deviation `jitter`, seeded by (seed, agent, round)."""
    if not jitter:
        return mean
    # Python's Gaussian with a string seed is stable across versions and machines.
    gauss = random.Random(f"symphony-fl/clock/{seed}/{agent}/{round}").gauss(0.0, jitter)
    return mean * math.exp(gauss - jitter**2 / 2)


def round_samples(recipe: Recipe) -> int:
    """Return the number of samples in one agent's round."""
    return recipe.learner.steps * recipe.learner.prompts * recipe.learner.samples


def recipe_fleet(recipe: Recipe) -> Fleet:
    """Build each agent's simulated speed, link and availability from the recipe's `clock`, cycling through its lists.

    Raises
    ------
    RecipeError
        A list has an invalid value, or more values than there are agents.
    """
    clock = recipe.virtual_clock
    agents = recipe.agents
    for name in ("speeds", "bandwidths", "availability"):
        count = len(getattr(clock, name))
        if count > agents:
            raise RecipeError(f"clock.{name}: has {count} entries, but there are only {agents} agents")
    speeds = clock.speeds or ["1"]
    links = [_parse_link(text) for text in clock.bandwidths] or [(math.inf, math.inf)]
    shares = [_check_availability(value) for value in clock.availability] or [1.0]
    hardware = []
    for agent in range(agents):
        device = DEVICES.get(speeds[agent % len(speeds)])
        up, down = links[agent % len(links)]
        hardware.append(
            Hardware(
                speed=speed_of(speeds[agent % len(speeds)]),
                memory=None if device is None else device.memory,
                up=up,
                down=down,
                latency=clock.latency,
                availability=shares[agent % len(shares)],
            )
        )
    per_sample = clock.seconds_per_round / max(1, round_samples(recipe))
    return Fleet(tuple(hardware), per_sample, recipe.seed, clock.jitter, clock.outage)


def round_seconds(recipe: Recipe, agent: int, round: int) -> float:
    """Return the deterministic virtual duration of an agent's round, without transfers and outages."""
    options = recipe.virtual_clock
    mean = options.seconds_per_round / agent_speeds(options.speeds, recipe.agents)[agent]
    return drawn(mean, options.jitter, recipe.seed, agent, round)


def agent_speeds(speeds: Sequence[str], agents: int) -> list[float]:
    """Return each agent's speed, cycling through `speeds`. An empty list gives speed 1.

    Raises
    ------
    RecipeError
        An entry is neither a positive number nor the name of a device.
    """
    parsed = [speed_of(text) for text in speeds] or [1.0]
    return [parsed[agent % len(parsed)] for agent in range(agents)]


def speed_of(text: str) -> float:
    """Parse a speed: a number, or a device name, whose speed is its memory bandwidth relative to an RTX 3060.

    Raises RecipeError for an unknown name, or a number that is not positive and finite.
    """
    if text in DEVICES:
        return DEVICES[text].bandwidth / DEVICES["rtx3060"].bandwidth
    try:
        speed = float(text)
    except ValueError:
        raise RecipeError(
            f"clock.speeds = {text!r}: must be numbers or names of devices{did_you_mean(text, DEVICES)}"
        ) from None
    if not 0.0 < speed < math.inf:
        raise RecipeError(f"clock.speeds = {text!r}: must be above 0 and finite")
    return speed


def weight_bytes(recipe: Recipe) -> float | None:
    """Return the bytes of the frozen weights, a lower bound on device memory, or None for an unknown model."""
    parameters = registry.get_model_spec(recipe.model.name).parameters or PARAMETERS.get(recipe.model.name)
    if parameters is None:
        return None
    return parameters * (0.5 if recipe.model.quantization == "nf4" else BYTES_OF[recipe.model.dtype])


def check_hardware(recipe: Recipe) -> Fleet:
    """Build the recipe's devices, and check that each can hold the model's weights.

    Raises
    ------
    RecipeError
        As for `recipe_fleet`, or the weights are larger than a device's whole memory.
    """
    fleet = recipe_fleet(recipe)
    needed = weight_bytes(recipe)
    for agent, item in enumerate(fleet.agents):
        if needed is not None and item.memory is not None and needed > item.memory:
            raise RecipeError(
                f"clock.speeds = {recipe.virtual_clock.speeds[agent % len(recipe.virtual_clock.speeds)]!r}: "
                f"the device has {item.memory / 2**30:.0f} GiB, but the weights of {recipe.model.name} "
                f"need {needed / 2**30:.1f} GiB; change model.dtype or model.quantization"
            )
    return fleet


def _parse_link(text: str) -> tuple[float, float]:
    """Parse "10" or "5/50" into Mbit/s (up, down). Raises RecipeError unless both are positive and finite."""
    up, slash, down = text.partition("/")
    try:
        rates = (float(up), float(down if slash else up))
    except ValueError:
        rates = (0.0, 0.0)
    if not all(0.0 < value < math.inf for value in rates):
        raise RecipeError(
            f"clock.bandwidths = {text!r}: must be Mbit/s above 0, such as '10', or up/down, such as '5/50'"
        )
    return rates


def _check_availability(value: float) -> float:
    """Return the fraction of time online. Raises RecipeError unless it is from `LEAST_AVAILABLE` to 1."""
    if not LEAST_AVAILABLE <= value <= 1:
        raise RecipeError(f"clock.availability = {value!r}: must be at least {LEAST_AVAILABLE} and at most 1")
    return value
