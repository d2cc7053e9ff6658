"""A cached reader gives the results of reading each sequence anew."""

import weakref
from functools import partial

import numpy as np
import pytest
import torch
from random_models import save_random_model

from symphony_fl.learning.model import sequence_reader
from symphony_fl.learning.model.adapters import get_policy
from symphony_fl.learning.model.reader_group import MAX_READERS, read_together
from symphony_fl.learning.rl.sampling import open_reader
from symphony_fl.tools.speculation import Draft, extend_draft

WIDE = {"hidden_size": 512, "intermediate_size": 512}
IDS = [5, 9, 7, 11, 6, 8, 12, 10, 13]


def load(folder, architecture, **settings):
    name = str(save_random_model(folder, architecture, **settings))
    policy = get_policy(name, "none", "float32", "cpu", "lora", 2, 4.0, "all-linear")
    policy.set(draw_adapter(policy, 0))
    return policy


def draw_adapter(policy, seed):
    return np.random.default_rng(seed).normal(0, 0.05, policy.layout.size).astype(np.float32)


def read_anew(policy, ids, **options):
    with torch.no_grad():
        return policy.model(torch.tensor([ids]), **options).logits[0].log_softmax(dim=1)


def read(policy, ids, count=1, key=""):
    with open_reader(policy.forward(train=False), 32) as reader:
        reader.select(key)
        return reader.read(ids, count)


@pytest.fixture(params=[("llama", {}), ("llama", WIDE), ("qwen2", {}), ("gpt2", {})], ids=str)
def policy(request, tmp_path):
    return load(tmp_path, request.param[0], **request.param[1])


def test_changed_sequences_and_adapters_are_read_rightly(policy):
    for seed in (0, 1, 0):
        policy.set(draw_adapter(policy, seed))
        for ids, count in [(IDS[:5], 1), (IDS, 3), (IDS, 1), ([*IDS[:4], 20, 21], 2), ([4, 4], 2)]:
            torch.testing.assert_close(
                read(policy, ids, count), read_anew(policy, ids)[-count:], atol=2e-3, rtol=0
            )


def test_guesses_do_not_change_the_tokens(policy):
    def write(guess):
        draft = Draft()
        with open_reader(policy.forward(train=False), 32) as reader:
            extend_draft(
                reader, IDS, draft, lambda row, ids: int(row.argmax()), guess, lambda ids: len(ids) >= 8
            )
        return draft.ids

    plain = write(lambda ids: [])
    assert write(lambda ids: plain[len(ids) :]) == write(lambda ids: [*plain[len(ids) :][:2], 3, 3]) == plain


def test_a_group_reads_what_each_reader_would(policy):
    rng = np.random.default_rng(0)
    results = []

    def converse(reader, key, steps):
        ids = IDS[::key]
        for kept, count in steps:
            reader.select(key)
            ids = [*ids[:kept], *rng.integers(4, 30, count).tolist()]
            results.append((ids, reader.read(ids, count)))

    jobs = [
        partial(converse, key=(1, 1, -1)[index % 3], steps=rng.integers(1, (12, 4), (index % 5, 2)).tolist())
        for index in range(2 * MAX_READERS)
    ]
    with torch.no_grad():
        read_together(policy.forward(train=False), jobs, 32)
    assert len(results) == sum(len(job.keywords["steps"]) for job in jobs)
    for ids, rows in results:
        torch.testing.assert_close(rows, read_anew(policy, ids)[-len(rows) :], atol=2e-3, rtol=0)


def test_a_group_reads_its_prompt_once_and_shares_the_passes(tmp_path, monkeypatch):
    forward = load(tmp_path, "llama").forward(train=False)
    passes = []
    read_tails = forward.read_tails
    monkeypatch.setattr(
        forward,
        "read_tails",
        lambda tails: passes.append([len(one.ids) for one in tails]) or read_tails(tails),
    )

    readers = []

    def converse(reader, token):
        readers.append(weakref.ref(reader))
        reader.select("")
        reader.read([*IDS, token])
        reader.read([*IDS, token, 5, 6])

    with torch.no_grad():
        read_together(forward, [partial(converse, token=token) for token in (20, 21, 22)], 32)
    assert passes == [[len(IDS) + 1], [2, 1, 1], [2, 2]]
    assert [reader() for reader in readers] == [None] * 3


def test_a_failure_in_a_group_leaves_the_kept_sequence_usable(tmp_path):
    policy = load(tmp_path, "llama")

    def converse(reader, token):
        reader.select("")
        reader.read([*IDS, 20])
        reader.read([*IDS, 20, token])

    with torch.no_grad(), pytest.raises(IndexError):
        read_together(policy.forward(train=False), [partial(converse, token=one) for one in (5, 10**6)], 32)
    torch.testing.assert_close(read(policy, IDS), read_anew(policy, IDS)[-1:], atol=2e-3, rtol=0)


def test_a_request_reads_only_its_new_tokens(tmp_path, monkeypatch):
    policy = load(tmp_path, "llama")
    read(policy, IDS)
    read(policy, IDS[::-1], key="other")
    forward = policy.forward(train=False)
    lengths = []
    states = forward.states
    monkeypatch.setattr(
        forward, "states", lambda ids, *rest: lengths.append(ids.shape[1]) or states(ids, *rest)
    )
    with open_reader(forward, 32) as reader:
        reader.select("")
        reader.read([*IDS[:7], 20])
    assert lengths == [1]


def test_the_oldest_sequences_are_forgotten(tmp_path, monkeypatch):
    policy = load(tmp_path, "llama")
    forward = policy.forward(train=False)
    token_bytes = 4 * forward.shape.layers * forward.shape.cache_width
    monkeypatch.setattr(sequence_reader, "MAX_KEPT_BYTES", 2 * len(IDS) * token_bytes)
    for key in "abcad":
        read(policy, IDS, key=key)
    assert list(forward.recall()) == ["c", "a", "d"]
