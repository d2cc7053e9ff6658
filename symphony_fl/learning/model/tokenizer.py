"""The tokenizer protocol, and an implementation that reads a folder without transformers.

transformers' tokenizers satisfy `Tokenizer` unchanged.

Special tokens are recognized only where our code or a chat template writes them. In a text, which may be
untrusted, ``<|im_end|>`` is ten ordinary characters; as a token it would end the message that contains the
text.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol, cast

import tokenizers
import torch

from symphony_fl.learning.model.model_check import ModelError

# Tokenizer classes that are fully described by their tokenizer.json.
_CLASSES = ("TokenizersBackend", "PreTrainedTokenizerFast")
_WITHOUT_EFFECT = {"backend", "model_max_length", "padding_side", "tokenizer_class"}
_TOKENS = {"eos_token", "pad_token", "unk_token"}


class Tokenizer(Protocol):
    """The part of transformers' tokenizers that is used. Prompts are padded on the left (`left_padded`)."""

    eos_token: str

    @property
    def pad_token_id(self) -> int: ...

    @property
    def eos_token_id(self) -> int: ...

    def __call__(
        self, text: list[str], *, add_special_tokens: bool = True, split_special_tokens: bool = True
    ) -> Mapping[str, Any]:
        """Return the ``input_ids`` of each text. With ``split_special_tokens``, special tokens are plain text."""
        ...

    def batch_decode(self, ids: list[list[int]], *, skip_special_tokens: bool = False) -> list[str]: ...

    def convert_ids_to_tokens(self, ids: int) -> str: ...

    def __hash__(self) -> int: ...


class UnreadableText(ModelError):
    """A text contains characters outside the model's vocabulary."""


class FastTokenizer:
    """A folder's ``tokenizer.json``, with the EOS and pad tokens of its configuration."""

    def __init__(self, backend: tokenizers.Tokenizer, eos_token: str, pad_token: str) -> None:
        self._backend = backend
        self.eos_token = eos_token
        self.pad_token = pad_token

    @property
    def eos_token_id(self) -> int:
        return self._get_token_id(self.eos_token)

    @property
    def pad_token_id(self) -> int:
        return self._get_token_id(self.pad_token)

    def __call__(
        self, text: list[str], *, add_special_tokens: bool = True, split_special_tokens: bool = True
    ) -> dict[str, list[list[int]]]:
        """Return the unpadded ``input_ids`` of each text. Raises `UnreadableText` for unknown characters."""
        self._backend.encode_special_tokens = split_special_tokens
        try:
            encoded = self._backend.encode_batch(text, add_special_tokens=add_special_tokens)
        except Exception as error:  # tokenizers raises a bare Exception for unknown characters
            shown = next((one for one in text if not self._can_encode(one)), "")
            raise UnreadableText(
                f"the model's tokenizer cannot encode part of {shown[:60]!r} ({error})"
            ) from None
        return {"input_ids": [one.ids for one in encoded]}

    def batch_decode(self, ids: list[list[int]], *, skip_special_tokens: bool = False) -> list[str]:
        return [self._backend.decode(row, skip_special_tokens=skip_special_tokens) for row in ids]

    def convert_ids_to_tokens(self, ids: int) -> str:
        """Return the vocabulary entry of a single token id. Unlike transformers' method, this takes no list."""
        return str(self._backend.id_to_token(ids))

    def _can_encode(self, text: str) -> bool:
        try:
            self._backend.encode(text)
        except Exception:  # as above
            return False
        return True

    def _get_token_id(self, token: str) -> int:
        token_id = self._backend.token_to_id(token)
        assert token_id is not None, token  # it is one of the special tokens, or came from an id
        return token_id


def read_tokenizer(folder: Path) -> FastTokenizer | None:
    """Read a folder's tokenizer, or return None if it needs more than the `tokenizers` library."""
    try:
        config = json.loads((folder / "tokenizer_config.json").read_text())
        backend = tokenizers.Tokenizer.from_file(str(folder / "tokenizer.json"))
    except Exception:  # tokenizers raises a bare Exception; transformers will report the cause
        return None
    if config.get("tokenizer_class") not in _CLASSES or not config.keys() <= _WITHOUT_EFFECT | _TOKENS:
        return None
    special = [token.content for token in backend.get_added_tokens_decoder().values() if token.special]
    tokens = {key: config[key] for key in _TOKENS & config.keys()}
    if not {"eos_token", "pad_token"} <= tokens.keys() or any(
        token not in special for token in tokens.values()
    ):
        return None
    backend.no_padding()
    backend.no_truncation()
    return FastTokenizer(backend, config["eos_token"], config["pad_token"])


def left_padded(rows: Sequence[Sequence[int]], padding: int) -> tuple[torch.Tensor, torch.Tensor]:
    """Left-pad rows of token ids, and return (ids, mask), int64 [B, P]."""
    width = max(map(len, rows))
    ids = torch.tensor([[padding] * (width - len(row)) + list(row) for row in rows], dtype=torch.int64)
    mask = torch.tensor([[0] * (width - len(row)) + [1] * len(row) for row in rows], dtype=torch.int64)
    return ids, mask


def with_plain_text[T](value: T, special: Collection[str]) -> T:
    """Break special tokens with a space in a text, or in all texts of a JSON value, so that they stay plain text."""
    plain: Any = value
    if isinstance(value, dict):
        plain = {with_plain_text(key, special): with_plain_text(one, special) for key, one in value.items()}
    elif isinstance(value, list):
        plain = [with_plain_text(one, special) for one in value]
    elif isinstance(value, str):
        for token in special:
            plain = plain.replace(token, f"{token[0]} {token[1:]}")
    return cast("T", plain)


def check_tokens(tokenizer: Tokenizer, vocabulary: int) -> None:
    """Raise ValueError unless the pad and EOS tokens exist and have embeddings in the model."""
    if tokenizer.pad_token_id is None or tokenizer.eos_token_id is None:
        raise ValueError("its tokenizer has no end-of-sequence token")
    for role, token in (("padding", tokenizer.pad_token_id), ("end of sequence", tokenizer.eos_token_id)):
        if not 0 <= token < vocabulary:
            raise ValueError(
                f"its tokenizer's {role} token has ID {token}, "
                f"but its embeddings only cover IDs 0 to {vocabulary - 1}"
            )
