"""The bundled toy model ``tiny``: a Llama of 189,120 parameters that knows ten small skills but makes errors.

It ships with the package, so that every part of this project runs end to end without a download, on a real
causal LM with a real tokenizer in a Hugging Face folder. `warm_start.py` describes its purpose and limits.

The functions here build it in about a minute on one core. A build is deterministic on one machine, but
another CPU may round differently. The weights are therefore shipped (`model_cache.py`), so that all devices
agree on them and on their digest in every envelope. Only a non-default `WarmStart` is built locally.
"""

from __future__ import annotations

import hashlib
import json
import logging
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

import torch
from tokenizers import AddedToken, Tokenizer, decoders, models, pre_tokenizers

from symphony_fl.learning.model.model_cache import build_once, models_folder
from symphony_fl.learning.model.threads import one_thread
from symphony_fl.toy.symbolic import DIGITS, LETTERS, PUNCTUATION, SYMBOLIC, skill_token
from symphony_fl.toy.warm_start import WarmStart, warm_start

if TYPE_CHECKING:  # transformers is imported only for a build, not for a cached model
    from transformers import LlamaForCausalLM, PreTrainedTokenizerFast

logger = logging.getLogger(__name__)

VERSION = 1  # increment when the skills' questions or the training order change; the digest covers neither
PAD = "<pad>"
EOS = "<eos>"
_CHARACTERS = DIGITS + LETTERS + PUNCTUATION
_LLAMA = {
    "hidden_size": 96,
    "num_hidden_layers": 2,
    "num_attention_heads": 6,
    "num_key_value_heads": 6,
    "intermediate_size": 192,
    "max_position_embeddings": 64,
    "tie_word_embeddings": True,
    "initializer_range": 0.05,
    "rope_parameters": {"rope_type": "default", "rope_theta": 1000.0},
    "pad_token_id": 0,
    "bos_token_id": None,
    "eos_token_id": 1,
}


def build_tiny(
    cache: Path | None = None,
    progress: Callable[[int, int], None] | None = None,
    start: WarmStart | None = None,
) -> Path:
    """Return the folder of the toy model and its tokenizer, unpacking or building it on first use.

    ``cache`` is the folder of built models (default `models_folder`). ``progress(step, steps)`` is called
    after every step of a build. Each ``start`` has its own folder. A build uses one thread and leaves global
    random state unchanged.
    """
    start = WarmStart() if start is None else start

    def build(folder: Path) -> None:
        """Train the toy model on one thread, and save it and its tokenizer in `folder`."""
        logger.warning(
            "building the bundled toy model in %s; this takes about a minute and happens once", folder.parent
        )
        tokenizer = tiny_tokenizer()
        with one_thread():
            model = initial_model(start.seed)
            warm_start(model, tokenizer, start, progress)
        model.save_pretrained(folder)
        tokenizer.save_pretrained(folder)

    return build_once(models_folder() if cache is None else cache, f"tiny-{tiny_digest(start)}", build)


def tiny_digest(start: WarmStart) -> str:
    """Return 12 hexadecimal digits that identify the build settings, and so the weights up to CPU rounding."""
    recipe = {
        "version": VERSION,
        "llama": _LLAMA,
        "vocabulary": _list_vocabulary(),
        "warm start": asdict(start),
    }
    return hashlib.sha256(json.dumps(recipe, sort_keys=True).encode()).hexdigest()[:12]


def tiny_tokenizer() -> PreTrainedTokenizerFast:
    """Build a tokenizer with one token per character and one per skill. It appends no EOS."""
    from transformers import PreTrainedTokenizerFast

    vocabulary = {word: index for index, word in enumerate(_list_vocabulary())}
    tokenizer = Tokenizer(models.WordLevel(vocabulary, unk_token=None))
    tokenizer.pre_tokenizer = pre_tokenizers.Split("", "isolated")
    tokenizer.decoder = decoders.Fuse()
    # Skill tokens are not special, so that one in an answer stays in the text and makes the answer wrong.
    names = [AddedToken(skill_token(skill.name), special=False, normalized=False) for skill in SYMBOLIC]
    tokenizer.add_tokens(names)
    return PreTrainedTokenizerFast(
        tokenizer_object=tokenizer,
        pad_token=PAD,
        eos_token=EOS,
        padding_side="left",
        model_max_length=_LLAMA["max_position_embeddings"],
    )


def initial_model(seed: int) -> LlamaForCausalLM:
    """Create the untrained model with a private RNG: normal matrices, unit norms and a zero padding embedding."""
    from transformers import LlamaConfig, LlamaForCausalLM

    config = LlamaConfig(vocab_size=len(_list_vocabulary()), **_LLAMA)
    with torch.random.fork_rng(devices=[]):  # the constructor draws from the global generator
        model = LlamaForCausalLM(config)
    generator = torch.Generator().manual_seed(seed)
    with torch.no_grad():
        for _, parameter in sorted(model.named_parameters()):
            if parameter.dim() == 2:
                parameter.normal_(0.0, config.initializer_range, generator=generator)
        model.get_input_embeddings().weight[config.pad_token_id] = 0.0
    return model


def _list_vocabulary() -> list[str]:
    """Return the tokens in the order of their ids: padding, end of sequence, characters, then one per skill."""
    return [PAD, EOS, *_CHARACTERS, *(skill_token(skill.name) for skill in SYMBOLIC)]
