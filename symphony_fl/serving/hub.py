"""An exported folder goes to the Hugging Face hub, or to the server that HF_ENDPOINT names."""

from __future__ import annotations

from pathlib import Path

from symphony_fl.config.recipe import RecipeError


def check_hub(repository: str) -> None:
    """Refuse a name that the hub does not admit, and an upload without a token, before anything is written.

    Raises
    ------
    RecipeError
        It says what is missing.
    """
    from huggingface_hub import get_token
    from huggingface_hub.errors import HFValidationError
    from huggingface_hub.utils import validate_repo_id  # type: ignore[attr-defined]

    try:
        validate_repo_id(repository)
    except HFValidationError as error:
        raise RecipeError(f"--push-to-hub {repository}: {error}") from None
    if get_token() is None:
        raise RecipeError(
            f"--push-to-hub {repository}: requires a Hugging Face token; run `hf auth login` or set HF_TOKEN"
        )


def push(folder: Path, repository: str, *, public: bool) -> str:
    """Upload a folder as one commit, to a repository that is made if it is not there; the commit's address.

    `public` is for a repository that is made: one that is there stays as it is.

    Raises
    ------
    RecipeError
        The hub refuses it, or does not answer.
    """
    from huggingface_hub import HfApi
    from huggingface_hub.errors import HfHubHTTPError
    from huggingface_hub.utils import httpx  # type: ignore[attr-defined]  # its client: httpx, or httpx2 since 2.0

    api = HfApi()
    try:
        made = api.create_repo(repository, private=not public, exist_ok=True)
        done = api.upload_folder(
            repo_id=made.repo_id, folder_path=folder, commit_message="An agent's adapter, from Symphony-FL"
        )
    except HfHubHTTPError as error:
        why = error.server_message or f"status {error.response.status_code}"
        raise RecipeError(
            f"--push-to-hub {repository}: rejected by {api.endpoint} ({why}); the export remains in {folder}"
        ) from None
    except (httpx.HTTPError, OSError) as error:
        why = type(error).__name__
        raise RecipeError(
            f"--push-to-hub {repository}: {api.endpoint} is not responding ({why}); the export remains in {folder}"
        ) from None
    return str(done.commit_url)
