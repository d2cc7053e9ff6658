"""Files of the Hugging Face hub, downloaded once into the hub's own cache."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from symphony_fl.learning.model.model_check import ModelError, is_hub_model

HUB_SECONDS = 4.0
CONFIG = "config.json"


class NotDownloaded(ModelError):
    """A model is not cached and cannot be downloaded."""


def hub_folder(repository: str, revision: str, files: Sequence[str]) -> Path:
    """Return the cached folder with these files of a repository's revision, downloading missing ones.

    Raises
    ------
    NotDownloaded
        A file is not cached and cannot be downloaded.
    """
    from huggingface_hub import hf_hub_download

    try:
        paths = [hf_hub_download(repository, file, revision=revision) for file in files]
    except OSError as error:  # the hub's own errors are OSErrors, too
        why = str(error).strip().splitlines() or [type(error).__name__]
        raise NotDownloaded(
            f"{repository} cannot be downloaded: {explain_hub_error(error, repository, revision) or why[0]}"
        ) from error
    return Path(paths[0]).parent


def find_snapshot(repository: str, revision: str, files: Sequence[str]) -> Path | None:
    """Return the cached folder of a revision if it holds all these files. Makes no request."""
    from huggingface_hub import try_to_load_from_cache

    paths = [try_to_load_from_cache(repository, file, revision=revision or None) for file in files]
    return Path(str(paths[0])).parent if all(isinstance(path, str) for path in paths) else None


def check_hub_model(name: str, revision: str = "") -> None:
    """Check with one request that a hub model is available. Cached and local models need no request.

    Raises
    ------
    NotDownloaded
        The message distinguishes gated, missing and temporarily unavailable models.
    """
    if not is_hub_model(name):
        return
    from huggingface_hub import get_hf_file_metadata, hf_hub_url, try_to_load_from_cache

    try:
        if not isinstance(try_to_load_from_cache(name, CONFIG, revision=revision or None), str):
            get_hf_file_metadata(hf_hub_url(name, CONFIG, revision=revision or None), timeout=HUB_SECONDS)
    except Exception as error:  # the HTTP client differs between versions of the library
        reason = explain_hub_error(error, name, revision) or str(error).strip().partition("\n")[0]
        raise NotDownloaded(f"model.name = {name!r}: {reason}") from error


def explain_missing_weights(name: str, revision: str = "") -> str | None:
    """Ask the hub why a download failed; return the cause and the fix, or None if it reports no problem.

    Transformers reports gated and unreachable weights as absent.
    """
    from huggingface_hub import errors, get_hf_file_metadata, hf_hub_url

    try:
        if is_hub_model(name):
            url = hf_hub_url(name, "model.safetensors", revision=revision or None)
            get_hf_file_metadata(url, timeout=HUB_SECONDS)
    except errors.RemoteEntryNotFoundError:  # sharded, or indeed absent
        return None
    except Exception as error:
        return explain_hub_error(error, name, revision)
    return None


def explain_hub_error(error: BaseException | None, repository: str, revision: str = "") -> str | None:
    """Return the cause and the fix of a failed hub request behind an error, or None if there was none."""
    from huggingface_hub import constants, errors

    while error is not None:
        if isinstance(error, errors.GatedRepoError):
            return (
                f"the model is gated; request access at {constants.ENDPOINT}/{repository}, "
                "then run `hf auth login` or set HF_TOKEN"
            )
        if isinstance(error, errors.RevisionNotFoundError):
            return f"the model has no revision {revision or 'main'!r}; set model.revision to a branch, tag or commit"
        if isinstance(error, errors.RemoteEntryNotFoundError):
            return (
                f"the repository has no {Path(error.response.url.path).name}; name a Transformers model "
                "(GGUF is not supported, and a LoRA adapter belongs in adapter.start)"
            )
        if isinstance(error, errors.HfHubHTTPError):
            status = error.response.status_code
            if status in (408, 429) or status >= 500:
                return f"the hub is temporarily unavailable (HTTP {status}); try again later"
            if isinstance(error, errors.RepositoryNotFoundError) or status == 404:
                return (
                    "must be tiny, smollm2, a folder or a Hugging Face model, and the hub has none of that name; "
                    "check the spelling, or run `hf auth login` if it is private"
                )
            return f"the hub denied access (HTTP {status}); check the name, and run `hf auth login` if it is private"
        if isinstance(error, errors.OfflineModeIsEnabled):
            return "not in the local cache, and the hub does not answer (OfflineModeIsEnabled); unset HF_HUB_OFFLINE"
        if type(error).__module__.startswith("httpx"):
            return (
                f"not in the local cache, and the hub does not answer ({type(error).__name__}); "
                "check the connection and try again"
            )
        error = error.__cause__
    return None
