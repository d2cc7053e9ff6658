"""The bundled toy model: builds are deterministic and atomic, and never train on held-out tasks."""

from __future__ import annotations

import random
import subprocess
import sys
from collections import Counter
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from greedy import accuracy
from safetensors.torch import load_file
from transformers import AutoModelForCausalLM, AutoTokenizer

from symphony_fl.learning.model import model_cache
from symphony_fl.learning.model.model_cache import build_once, models_folder
from symphony_fl.learning.skills.base import is_reserved
from symphony_fl.learning.tasks.task_sampler import TaskSampler, held_out
from symphony_fl.toy import warm_start
from symphony_fl.toy.symbolic import SYMBOLIC, question_of
from symphony_fl.toy.tiny import build_tiny, initial_model, tiny_digest, tiny_tokenizer
from symphony_fl.toy.warm_start import WarmStart, encode, pack, slip

NAMES = [skill.name for skill in SYMBOLIC]
SHORT = WarmStart(clean_steps=3, careless_steps=2)


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_tiny(tmp_path_factory.mktemp("models"), start=SHORT)


def test_shape_is_as_described() -> None:
    model = initial_model(0)
    assert sum(p.numel() for p in model.parameters()) == 189_120
    config = model.config
    assert (config.num_hidden_layers, config.hidden_size, config.num_attention_heads) == (2, 96, 6)
    assert config.tie_word_embeddings and config.rope_parameters["rope_theta"] == 1000.0


def test_two_builds_are_the_same_to_the_last_bit(folder: Path, tmp_path: Path) -> None:
    again = build_tiny(tmp_path, start=SHORT)
    assert again.name == folder.name
    for name in ("model.safetensors", "tokenizer.json", "config.json"):
        assert (again / name).read_bytes() == (folder / name).read_bytes()


def test_the_loaded_weights_equal_the_built_ones(folder: Path) -> None:
    loaded = AutoModelForCausalLM.from_pretrained(folder)
    saved = load_file(folder / "model.safetensors")
    for name, tensor in saved.items():
        assert torch.equal(loaded.state_dict()[name], tensor)
    assert loaded.lm_head.weight.data_ptr() == loaded.model.embed_tokens.weight.data_ptr()
    assert (loaded.config.eos_token_id, loaded.config.pad_token_id) == (1, 0)


def test_building_leaves_no_trace_in_the_process(tmp_path: Path) -> None:
    torch.set_num_threads(2)
    before = (torch.get_rng_state(), np.random.get_state()[1].copy(), random.getstate())
    build_tiny(tmp_path, start=replace(SHORT, clean_steps=1, careless_steps=1))
    assert torch.get_num_threads() == 2
    torch.set_num_threads(1)
    assert torch.equal(before[0], torch.get_rng_state())
    assert np.array_equal(before[1], np.random.get_state()[1])
    assert before[2] == random.getstate()


def test_progress_counts_every_step(tmp_path: Path) -> None:
    seen: list[tuple[int, int]] = []
    build_tiny(tmp_path, progress=lambda step, steps: seen.append((step, steps)), start=SHORT)
    assert seen == [(step, 5) for step in range(1, 6)]
    build_tiny(tmp_path, progress=lambda step, steps: seen.append((step, steps)), start=SHORT)
    assert len(seen) == 5  # the second call built nothing


def test_the_digest_tracks_the_build_settings() -> None:
    assert tiny_digest(WarmStart()) == tiny_digest(WarmStart())
    assert (
        tiny_digest(WarmStart()) != tiny_digest(WarmStart(seed=2)) != tiny_digest(WarmStart(clean_rate=1e-3))
    )


def test_the_cache_folder_can_be_set(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("SYMPHONY_CACHE", str(tmp_path))
    assert models_folder() == tmp_path / "models"
    monkeypatch.delenv("SYMPHONY_CACHE")
    assert models_folder().parts[-2:] == ("symphony-fl", "models")


def test_tokens_are_characters_and_skills(folder: Path) -> None:
    for tokenizer in (tiny_tokenizer(), AutoTokenizer.from_pretrained(folder)):
        assert len(tokenizer) == 45
        ids = tokenizer("<swap>ab=")["input_ids"]
        assert tokenizer.convert_ids_to_tokens(ids) == ["<swap>", "a", "b", "="]
        for task in held_out(NAMES, 5, 0):
            ids = tokenizer(task.prompt + task.answer)["input_ids"]
            assert len(ids) == len(task.prompt) - len(task.skill) - 1 + len(task.answer)
            assert tokenizer.decode(ids, skip_special_tokens=True) == task.prompt + task.answer


def test_a_skill_token_in_an_answer_shows_and_padding_does_not() -> None:
    tokenizer = tiny_tokenizer()
    ids = tokenizer("ab<max>")["input_ids"]
    assert tokenizer.decode([*ids, tokenizer.eos_token_id, 0], skip_special_tokens=True) == "ab<max>"


def test_encode_gives_what_the_tokenizer_gives() -> None:
    tokenizer = tiny_tokenizer()
    pairs = [(task.prompt, task.answer) for task in held_out(NAMES, 5, 0)]
    expected = [(tokenizer(p)["input_ids"], [*tokenizer(a)["input_ids"], 1]) for p, a in pairs]
    assert encode(tokenizer, pairs) == expected


def test_packed_sequences_do_not_see_each_other() -> None:
    tokenizer, model = tiny_tokenizer(), initial_model(3).eval()
    pairs = encode(tokenizer, [(task.prompt, task.answer) for task in held_out(NAMES, 4, 0)])
    ids, labels, positions, pieces = pack(pairs, 32)
    assert len(ids) < 0.6 * len(pairs)
    mask = (pieces[:, :, None] == pieces[:, None, :]) & torch.ones(32, 32, dtype=torch.bool).tril()
    with torch.no_grad():
        packed = model(input_ids=ids, position_ids=positions, attention_mask=mask[:, None]).logits
        found = Counter[tuple[int, ...]]()
        for r in range(len(ids)):
            for piece in range(1, int(pieces[r].max()) + 1):
                place = pieces[r] == piece
                alone = model(input_ids=ids[r, place][None]).logits[0]
                torch.testing.assert_close(packed[r, place], alone, atol=1e-5, rtol=1e-4)
                found[tuple(ids[r, place].tolist())] += 1
                answer = labels[r, place][labels[r, place] != -100].tolist()
                assert (ids[r, place].tolist()[-len(answer) :]) == answer
    assert found == Counter(tuple(p + a) for p, a in pairs)


def test_no_stage_of_the_warm_start_meets_a_reserved_prompt() -> None:
    clean = [
        pair for batch in warm_start._iter_clean_batches(replace(SHORT, clean_steps=30)) for pair in batch
    ]
    careless = [
        pair
        for batch in warm_start._iter_careless_batches(replace(SHORT, careless_steps=30))
        for pair in batch
    ]
    assert len(clean) == len(careless) == 30 * 64
    assert not any(is_reserved(prompt) for prompt, _ in clean + careless)


def test_the_careless_teacher_is_right_as_often_as_it_says() -> None:
    start = replace(SHORT, careless_steps=100)
    right: dict[bool, list[bool]] = {True: [], False: []}
    tasks = TaskSampler(NAMES, start.seed)
    for step, batch in enumerate(warm_start._iter_careless_batches(start)):
        for task, (prompt, answer) in zip(tasks.sample(64, 1, step), batch, strict=True):
            assert task.prompt == prompt
            wrong = slip(task.skill, question_of(task), task.answer)
            assert answer in (task.answer, wrong)
            if wrong != task.answer:
                hardest = {s.name: s.difficulties[-1] for s in SYMBOLIC}[task.skill]
                right[3 * task.difficulty <= hardest].append(answer == task.answer)
    assert abs(np.mean(right[True]) - start.right_when_easy) < 0.05
    assert abs(np.mean(right[False]) - start.right_when_hard) < 0.03


@pytest.mark.parametrize(
    ("skill", "question", "answer", "expected"),
    [
        ("reverse", "abcd", "dcba", "dcab"),
        ("sort", "cab", "abc", "acb"),
        ("rotate", "abc", "bca", "bac"),
        ("swap", "abc", "bac", "bca"),
        ("duplicate", "ab", "aabb", "aab"),
        ("next", "ab", "bc", "bb"),
        ("max", "394", "9", "4"),
        ("min", "394", "3", "4"),
        ("add", "9+1", "10", "11"),
        ("subtract", "9-1", "8", "9"),
        ("reverse", "a", "a", "a"),
    ],
)
def test_slips(skill: str, question: str, answer: str, expected: str) -> None:
    assert slip(skill, question, answer) == expected


def test_a_failed_build_leaves_nothing(tmp_path: Path) -> None:
    def fail(folder: Path) -> None:
        (folder / "half").write_text("made")
        raise RuntimeError("cut short")

    with pytest.raises(RuntimeError, match="cut short"):
        build_once(tmp_path, "model", fail)
    assert [path.name for path in tmp_path.iterdir() if path.is_dir()] == []
    made = build_once(tmp_path, "model", lambda folder: (folder / "whole").touch())
    assert [path.name for path in made.iterdir()] == ["whole"]


_BUILDER = """
import sys, time
from pathlib import Path
from symphony_fl.learning.model.model_cache import build_once

def build(folder):
    (folder / "weights").write_text("half")
    print("building", flush=True)
    time.sleep(float(sys.argv[2]))
    (folder / "weights").write_text("whole")

build_once(Path(sys.argv[1]), "model", build)
"""


def _start(cache: Path, seconds: float) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-c", _BUILDER, str(cache), str(seconds)], stdout=subprocess.PIPE, text=True
    )


def test_two_processes_build_once(tmp_path: Path) -> None:
    builders = [_start(tmp_path, 0.5) for _ in range(3)]
    said = [builder.communicate(timeout=60)[0] for builder in builders]
    assert sorted(said) == ["", "", "building\n"]
    assert (tmp_path / "model" / "weights").read_text() == "whole"


def test_a_killed_build_leaves_nothing_half_made(tmp_path: Path) -> None:
    builder = _start(tmp_path, 60)
    assert builder.stdout is not None and builder.stdout.readline() == "building\n"
    builder.kill()
    builder.wait()
    assert not (tmp_path / "model").exists()
    build_once(tmp_path, "model", lambda folder: (folder / "weights").touch())  # blocks if the lock is held
    assert [path.name for path in tmp_path.iterdir() if path.is_dir()] == ["model"]  # its remains are gone


def _held_out_accuracy(folder: Path) -> float:
    model, tokenizer = AutoModelForCausalLM.from_pretrained(folder), AutoTokenizer.from_pretrained(folder)
    found = accuracy(model, tokenizer, held_out(NAMES, 60, 0), max_new_tokens=16, batch_size=256)
    return float(np.mean(list(found.values())))


def test_the_shipped_model_knows_the_form_but_errs(tmp_path: Path) -> None:
    assert _held_out_accuracy(build_tiny(tmp_path)) == pytest.approx(0.385, abs=0.01)


@pytest.mark.slow
def test_a_fresh_build_is_as_accurate_as_the_shipped_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(model_cache, "list_shipped", dict)
    assert 0.30 <= _held_out_accuracy(build_tiny(tmp_path)) < 0.45  # other processors round otherwise
