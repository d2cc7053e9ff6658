"""Write the generated pages: docs/options.md, defaults.md and docs/reference/. `make docs` runs this first.

    python scripts/write_docs.py

The options come from `symphony options --markdown`, so the page cannot differ from what a recipe accepts.
"""

from __future__ import annotations

import subprocess
import sys
from importlib import import_module
from pathlib import Path

from symphony_fl.training.presets import PRESETS, read_preset

ROOT = Path(__file__).resolve().parents[1]
DOCS = ROOT / "docs"
PACKAGES = (
    "symphony_fl.config",
    "symphony_fl.exchange",
    "symphony_fl.learning",
    "symphony_fl.identity",
    "symphony_fl.build",
    "symphony_fl.sources",
    "symphony_fl.metrics",
    "symphony_fl.simulation",
    "symphony_fl.society",
    "symphony_fl.tracking",
    "strategies",
    "clients",
)
"""What the API reference covers, one page each; `mkdocs.yml` lists the same pages."""
INTERNAL = "Internal. Programs should use the [public API](api.md).\n\n"
GENERATED = "<!-- Written by scripts/write_docs.py; do not edit. -->\n\n"
DEFAULTS_HEAD = """# Defaults

`symphony train` starts from these presets, of which a later row replaces an earlier one. It then adjusts them to the
[model's size](train.md#model-size), the hardware and the time limit. Your `key=value` overrides come last.
`--explain` prints the origin of each value in your run.
"""


def main() -> None:
    """Write all pages; exits with an error if the options cannot be had."""
    (DOCS / "options.md").write_text(GENERATED + options_page(), encoding="utf-8")
    (DOCS / "defaults.md").write_text(GENERATED + render_defaults(), encoding="utf-8")
    (DOCS / "reference" / "api.md").write_text(GENERATED + render_public_api(), encoding="utf-8")
    for package in PACKAGES:
        page = DOCS / "reference" / f"{package.rpartition('.')[2]}.md"
        page.write_text(f"{GENERATED}# {package}\n\n{INTERNAL}::: {package}\n", encoding="utf-8")


def render_defaults() -> str:
    """Render a table of each preset of `symphony train`."""
    page = DEFAULTS_HEAD
    for name in PRESETS:
        page += f"\n## {name}\n\n| Applies to | Values | Reason |\n|---|---|---|\n"
        for part in read_preset(name).values():
            values = " ".join(f"`{key}={str(value).lower()}`" for key, value in part.values.items())
            page += f"| {part.when} | {values} | {part.reason} |\n"
    return page


def render_public_api() -> str:
    """Render a page with every name that `symphony_fl` and `symphony_fl.flower` export."""
    page = "# Public API\n"
    for package in ("symphony_fl", "symphony_fl.flower"):
        page += f"\n## {package}\n"
        functions_first = sorted(import_module(package).__all__, key=lambda name: name[0].isupper())
        for name in functions_first:
            page += f"\n::: {package}.{name}\n    options: {{heading_level: 3}}\n"
    return page


def options_page() -> str:
    """Every option of a recipe, as the `symphony` command prints them."""
    command = [sys.executable, "-m", "symphony_fl.cli.main", "options", "--markdown"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    if done.returncode:
        raise SystemExit(f"{' '.join(command)} failed:\n{done.stderr}")
    text = done.stdout.strip() + "\n"
    return text if text.startswith("# ") else f"# Options\n\n{text}"


if __name__ == "__main__":
    main()
