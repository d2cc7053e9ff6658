"""Upload of an export to the Hugging Face hub, or to the server that HF_ENDPOINT names."""

from __future__ import annotations

from pathlib import Path

from symphony_fl.config.recipe import RecipeError


def check_hub(repository: str) -> None:
    """Validate the repository name and the presence of a token before anything is written.

    Raises
    ------
    RecipeError
        The name is invalid, or there is no token.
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
    """Upload a folder as one commit, creating the repository if needed, and return the commit's URL.

    `public` makes a new repository public, and allows the upload to one that is public already.

    Raises
    ------
    RecipeError
        The repository is public although `public` is false, or the hub rejects the upload or does not answer.
    """
    from huggingface_hub import HfApi
    from huggingface_hub.errors import HfHubHTTPError
    from huggingface_hub.utils import httpx  # type: ignore[attr-defined]  # its client: httpx, or httpx2 since 2.0

    api = HfApi()
    try:
        repo = api.create_repo(repository, private=not public, exist_ok=True)
        if not public and not api.model_info(repo.repo_id).private:
            raise RecipeError(
                f"--push-to-hub {repository}: is a public repository; add --public, or name another one; "
                f"the export remains in {folder}"
            )
        commit = api.upload_folder(
            repo_id=repo.repo_id, folder_path=folder, commit_message="An agent's adapter, from Symphony-FL"
        )
    except HfHubHTTPError as error:
        reason = error.server_message or f"status {error.response.status_code}"
        raise RecipeError(
            f"--push-to-hub {repository}: rejected by {api.endpoint} ({reason}); the export remains in {folder}"
        ) from None
    except (httpx.HTTPError, OSError) as error:
        reason = type(error).__name__
        raise RecipeError(
            f"--push-to-hub {repository}: {api.endpoint} is not responding ({reason}); the export remains in {folder}"
        ) from None
    return str(commit.commit_url)
