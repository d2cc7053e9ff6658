"""The plan for models of real sizes on described machines. The models' files are sparse, and never loaded."""

import json
import math
import re
import struct
import subprocess
import sys
from dataclasses import replace
from functools import partial

import pytest
from random_models import character_tokenizer

from symphony_fl.build import resources as local
from symphony_fl.build.model_size import estimate_needed_bytes, replace_model_options, uses_autocast
from symphony_fl.build.preflight import measure_longest_sequence
from symphony_fl.build.resources import InsufficientMemoryError, plan_serving
from symphony_fl.cli.main import main
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.config.resources import Resources, write_resources
from symphony_fl.launch import resources as launcher
from symphony_fl.launch.resources import plan_resources, share_machine
from symphony_fl.learning.model import hardware
from symphony_fl.learning.model.hardware import Accelerator, Hardware
from symphony_fl.learning.model.model_metadata import ModelMetadata
from symphony_fl.training.doctor import REFERENCE_MODELS
from symphony_fl.training.plan import TrainRequest, plan_training
from symphony_fl.training.precision import choose_cpu_precision

GIB = 2**30
MODELS = {"1.1B": "TinyLlama-1.1B", "1.7B": "SmolLM2-1.7B", "7B": "Mistral-7B"}


def card(gigabytes, index=0, **features):
    """A card whose desktop and driver take 0.7 GiB."""
    return Accelerator(f"cuda:{index}", "card", gigabytes * GIB, int((gigabytes - 0.7) * GIB), **features)


MACHINES = {
    "8 GB": [card(8)],
    "8 GB without bfloat16": [card(8, bfloat16=False)],
    "12 GB": [card(12)],
    "24 GB": [card(24)],
    "8 and 24 GB": [card(8), card(24, 1)],
    "two 12 GB": [card(12), card(12, 1)],
    "16 GB Mac": [Accelerator("mps:0", "Apple GPU", 16 * GIB, 10 * GIB, unified=True)],
    "16 GB Mac without nf4": [Accelerator("mps:0", "Apple GPU", 16 * GIB, 10 * GIB, nf4=False, unified=True)],
    "CPU": [],
}
# For 1.1B, 1.7B and 7B: the precision and the number of workers, or the setting that a rejection proposes.
PLANS = {
    "8 GB": ["bfloat16 1", "bfloat16 1", "model.quantization=nf4 adapter.rank=4"],
    "8 GB without bfloat16": [
        "float32 1",
        "float16 1",
        "model.quantization=nf4 adapter.rank=4",
    ],
    "12 GB": ["bfloat16 1", "bfloat16 1", "nf4 1"],
    "24 GB": ["bfloat16 1", "bfloat16 1", "bfloat16 1"],
    "8 and 24 GB": ["bfloat16 2", "bfloat16 2", "bfloat16 1"],
    "two 12 GB": ["bfloat16 2", "bfloat16 2", "nf4 2"],
    "16 GB Mac": ["bfloat16 1", "bfloat16 1", "nf4 1"],
    "16 GB Mac without nf4": [
        "bfloat16 1",
        "bfloat16 1",
        "model.device=cpu model.dtype=float32 model.quantization=nf4",
    ],
    "CPU": ["float32 1", "float32 1", "model.quantization=nf4"],
}


@pytest.fixture(scope="module")
def models(tmp_path_factory):
    folders = {}
    for size, name in MODELS.items():
        folder = folders[size] = tmp_path_factory.mktemp("model")
        config = REFERENCE_MODELS[name] | {"model_type": "llama", "max_position_embeddings": 2048}
        (folder / "config.json").write_text(json.dumps(config))
        character_tokenizer().save_pretrained(folder)
        header, end = {}, 0
        for tensor, shape in ModelMetadata.assume_llama(config).shapes.items():
            start, end = end, end + 2 * math.prod(shape)
            header[tensor] = {"dtype": "BF16", "shape": shape, "data_offsets": [start, end]}
        with (folder / "model.safetensors").open("wb") as file:
            file.write(struct.pack("<Q", len(text := json.dumps(header).encode())) + text)
            file.truncate(file.tell() + end)
    return folders


@pytest.fixture
def use_machine(monkeypatch, tmp_path):
    def use(accelerators):
        monkeypatch.setattr(hardware, "_probed", (math.inf, Hardware(tuple(accelerators), "it has no other")))

    for module in (local, launcher):
        monkeypatch.setattr(module, "count_cores", lambda: 8)
        monkeypatch.setattr(module, "read_free_memory", lambda device="cpu": 11 * GIB)
    monkeypatch.setattr(local, "_resolved", {})
    monkeypatch.setattr(hardware, "CPU_INFO", tmp_path / "cpuinfo")
    return use


def write_rows(folder, count):
    rows = "".join(f"{'a parcel is late, ' * 10}{n};{'ab'[n % 2]}\n" for n in range(count))
    (folder / "rows.csv").write_text(f"text;label\n{rows}")
    return str(folder / "rows.csv")


@pytest.fixture
def train(models, tmp_path):
    def plan(size, *overrides, rows=80, report=lambda line: None, **options):
        request = TrainRequest(
            [write_rows(tmp_path, rows)], str(models[size]), overrides=overrides, **options
        )
        return plan_training(request, report)

    return plan


def test_reference_models_have_their_published_sizes():
    for name, config in REFERENCE_MODELS.items():
        size, unit = re.search(r"([\d.]+)([MB])$", name).groups()
        expected = float(size) * {"M": 1e6, "B": 1e9}[unit]
        assert ModelMetadata.assume_llama(config).parameters == pytest.approx(expected, rel=0.08)


@pytest.mark.parametrize("machine", MACHINES)
@pytest.mark.parametrize("size", MODELS)
def test_the_default_plan_fits_or_names_a_setting_that_does(use_machine, train, machine, size):
    use_machine(MACHINES[machine])
    expected, recipe = PLANS[machine][list(MODELS).index(size)], train(size)
    if expected.startswith("model."):
        with pytest.raises(InsufficientMemoryError, match=f"It fits with {expected} "):
            plan_resources(recipe, in_process=False)
        recipe = train(size, *expected.split())
    plan, model = plan_resources(recipe, in_process=False), recipe.model
    if not expected.startswith("model."):
        assert f"{model.dtype if model.quantization == 'none' else 'nf4'} {plan.at_once}" == expected
    free = {one.device: one.free for one in MACHINES[machine]} | {"cpu": 11 * GIB}
    assert estimate_needed_bytes(recipe, measure_longest_sequence(recipe)) <= plan.memory
    for device in plan.devices or ["cpu"]:
        assert plan.memory * (plan.devices.count(device) or plan.at_once) <= free[device]


def test_the_users_precision_is_kept_and_a_dry_run_rejects_it(use_machine, models, tmp_path, capsys):
    use_machine([card(12)])
    words = ["train", write_rows(tmp_path, 80), "--model", str(models["7B"]), "--dry-run", "--run-dir"]
    assert main([*words, str(tmp_path / "a"), "model.quantization=none"]) == 2
    error = capsys.readouterr().err
    assert "cuda:0 (card, 12.1 of 12.9 GB free)" in error and "It fits with model.quantization=nf4" in error
    assert main([*words, str(tmp_path / "b")]) == 0
    output = capsys.readouterr().out
    assert "note: the base model is loaded in 4 bit" in output and "nf4 with bfloat16 on cuda:0" in output
    assert load_recipe(str(tmp_path / "b" / "recipe.yaml")).model.quantization == "nf4"


def test_batches_grow_while_the_run_keeps_its_rounds(use_machine, train):
    use_machine([card(24)])
    assert [train("1.1B", rows=rows).learner.supervised for rows in (80, 3200)] == [8, 16]
    assert train("1.1B", rows=3200, minutes=2).learner.supervised == 8
    assert train("1.1B", "learner.prompts=3", rows=3200).learner.supervised == 8


def test_a_networks_precision_does_not_follow_the_operators_machine(use_machine, train):
    use_machine([card(24)])
    lines = []
    assert train("1.7B", on_devices=True, report=lines.append).model.dtype == "float32"
    assert re.search(
        r"each device needs an estimated 8\.\d GB; 4\.\d GB with model\.dtype=bfloat16", "".join(lines)
    )


def test_limits_and_resumes_shape_the_placement(use_machine, models):
    use_machine([card(12), card(24, 1)])

    def plan(*overrides, stored=None):
        words = [
            f"model.name={models['1.1B']}",
            "model.dtype=bfloat16",
            "model.device=auto",
            "limits.at_once=0",
        ]
        recipe = load_recipe("smoke", [*words, "agents=8", *overrides])
        return plan_resources(recipe, in_process=True, stored=stored)

    assert plan().devices == plan("model.device=cuda").devices == ("cuda:1", "cuda:0")
    assert plan("limits.at_once=1").devices == plan("limits.memory=15GB").devices == ("cuda:1",)
    assert plan("model.device=cuda:0").devices == ("cuda:0",)
    assert plan("limits.at_once=3").devices == ("cuda:1", "cuda:1", "cuda:0")
    assert plan("limits.gpu_share=0.5").devices == ("cuda:1", "cuda:1", "cuda:0", "cuda:0")
    assert plan(stored=replace(plan(), memory=5 * GIB)).memory == 5 * GIB
    with share_machine(2):
        assert plan().memory < 6 * GIB
    with pytest.raises(InsufficientMemoryError, match=r"among 8 agents; raise limits\.gpu_share"):
        plan("limits.gpu_share=0.25")
    with pytest.raises(RecipeError, match="'cuda:2': not usable here .* auto, cpu, cuda:0, cuda:1"):
        plan("model.device=cuda:2")


def test_workers_claim_different_devices(tmp_path):
    write_resources(tmp_path, Resources(1, GIB, 2, ("cuda:1", "cuda:0")))
    code = (
        "import pathlib, sys; from symphony_fl.build.placement import claim_resources\n"
        "for _ in sys.stdin: print(*claim_resources(pathlib.Path(sys.argv[1])).devices, flush=True)"
    )

    def start():
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        return subprocess.Popen([sys.executable, "-c", code, tmp_path], **pipes)

    def ask(worker):
        print(file=worker.stdin, flush=True)
        return worker.stdout.readline().strip()

    with start() as first, start() as second, start() as replacement:
        assert [ask(first), ask(second), ask(first)] == ["cuda:1", "cuda:0", "cuda:1"]
        second.kill()
        second.wait()
        assert ask(replacement) == "cuda:0"


@pytest.mark.parametrize(
    ("accelerators", "device"),
    [([card(12)], "cuda:0"), ([card(4)], "cpu"), ([], "cpu"), (MACHINES["two 12 GB"], "cuda:1")],
)
def test_a_run_is_served_where_it_fits(use_machine, models, accelerators, device):
    use_machine(accelerators)
    recipe = load_recipe(
        "smoke", [f"model.name={models['1.7B']}", "model.dtype=bfloat16", "model.device=cuda:1"]
    )
    assert plan_serving(recipe, Resources(at_once=1)).devices == (device,)


def test_an_integrated_gpu_is_used_only_by_name_or_alone():
    discrete, integrated = card(8), card(64, 1, unified=True)
    both = Hardware((discrete, integrated))
    assert both.select("auto") == both.select("cuda") == [discrete]
    assert both.select("cuda:1") == Hardware((integrated,)).select("auto") == [integrated]


@pytest.mark.parametrize("accelerators", [[], [card(8, bfloat16=False)]])
def test_a_recipe_of_a_newer_gpu_warns_about_emulation(use_machine, accelerators):
    use_machine(accelerators)
    recipe, lines = load_recipe("smoke", ["model.device=auto", "model.dtype=bfloat16"]), []
    launcher.report_resources(recipe, plan_resources(recipe, in_process=False), lines.append)
    assert "may emulate model.dtype=bfloat16" in lines[0]


@pytest.mark.parametrize(
    ("vendor", "flags", "is_fast"),
    [
        ("GenuineIntel", "avx512_bf16 amx_bf16", True),
        ("GenuineIntel", "avx512_bf16", False),
        ("AuthenticAMD", "avx512_bf16", True),
        ("AuthenticAMD", "avx2", False),
    ],
)
def test_fast_bfloat16_depends_on_the_vendor(use_machine, vendor, flags, is_fast):
    use_machine([])
    hardware.CPU_INFO.write_text(f"vendor_id : {vendor}\nflags : {flags}\n")
    assert hardware.has_fast_bfloat16() == is_fast


def test_a_large_model_runs_in_bfloat16_on_a_cpu_with_amx(use_machine, train):
    use_machine([])
    hardware.CPU_INFO.write_text("flags : avx2 avx512_bf16\n")
    assert train("1.7B").model.dtype == "float32"
    hardware.CPU_INFO.write_text("flags : avx2 amx_bf16 amx_tile\n")
    lines = []
    recipe = train("1.7B", report=lines.append)
    launcher.report_resources(recipe, plan_resources(recipe, in_process=False), lines.append)
    assert (
        recipe.model.dtype == "bfloat16"
        and "faster in bfloat16" in str(lines)
        and "may emulate" not in str(lines)
    )
    for other in (
        train("1.7B", "model.dtype=float32"),
        train("1.7B", "model.quantization=nf4"),
        train("1.7B", on_devices=True),
    ):
        assert other.model.dtype == "float32"
    assert choose_cpu_precision(load_recipe("smoke"), set()) == ({}, [])


def test_a_float32_model_multiplies_in_bfloat16_on_a_cpu_with_amx(use_machine, train, monkeypatch):
    use_machine([])
    monkeypatch.setattr("symphony_fl.training.precision.read_free_memory", lambda: 64 * GIB)
    plan = partial(train, "1.1B", "model.dtype=float32", "limits.at_once=1")
    assert not plan().model.autocast
    hardware.CPU_INFO.write_text("flags : avx2 amx_bf16 amx_tile\n")
    recipe = plan()
    assert recipe.model.autocast and uses_autocast(recipe)
    for other in (
        plan("model.autocast=false"),
        plan("limits.memory=7GB"),
        plan("model.quantization=nf4"),
        plan("learner=trl"),
        plan(on_devices=True),
    ):
        assert not other.model.autocast
    small = Resources(memory=7 * 10**9, at_once=1)
    assert uses_autocast(local.fit_autocast(recipe, replace(small, memory=20 * GIB)))
    assert not uses_autocast(local.fit_autocast(recipe, local.plan_serving(recipe, small)))
    hardware.CPU_INFO.write_text("flags : avx2\n")
    lines = []
    launcher.report_resources(recipe, plan_resources(recipe, in_process=False), lines.append)
    assert not uses_autocast(recipe) and "model.autocast has no effect" in lines[0]


@pytest.mark.parametrize(
    "change", [{"attention_bias": True}, {"hidden_act": "gelu"}, {"rope_scaling": {"type": "dynamic"}}]
)
def test_a_llama_that_needs_its_modules_stays_in_float32(use_machine, train, models, tmp_path, change):
    use_machine([])
    hardware.CPU_INFO.write_text("flags : avx2 amx_bf16 amx_tile\n")
    recipe = train("1.1B", "model.dtype=float32", "limits.at_once=1", "model.autocast=true")
    config = json.loads((models["1.1B"] / "config.json").read_text())
    (tmp_path / "other").mkdir()
    (tmp_path / "other/config.json").write_text(json.dumps(config | change))
    (tmp_path / "other/model.safetensors").symlink_to(models["1.1B"] / "model.safetensors")
    assert uses_autocast(recipe)
    assert not uses_autocast(replace_model_options(recipe, {"name": str(tmp_path / "other")}))
