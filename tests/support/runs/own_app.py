"""The app folder of docs/quickstart.md."""

import re
from pathlib import Path

PAGE = Path(__file__).parents[3] / "docs/quickstart.md"
PROJECT, FLOWERTUNE = re.findall(r"```toml\n(.*?)```", PAGE.read_text(), re.DOTALL)


def write_own_app(folder: Path, data: str, model: str, *lines: str) -> Path:
    text = PROJECT.replace("/home/me/tickets.csv", data).replace("HuggingFaceTB/SmolLM2-135M-Instruct", model)
    folder.mkdir()
    (folder / "pyproject.toml").write_text(text + "\n".join(lines))
    return folder
