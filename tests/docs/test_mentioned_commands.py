"""Commands in the guides' running text and in the product's messages name real subcommands and flags."""

import ast
import re
from pathlib import Path

import typer

from symphony_fl.cli.main import _app, main

ROOT = Path(__file__).resolve().parents[2]
MENTION = re.compile(r"(?:`|\(|: |with |^)symphony ((?:[a-z][\w-]*)(?: [^\s`),;]+)*)", re.MULTILINE)


def list_texts():
    for page in [
        ROOT / "README.md",
        ROOT / "SECURITY.md",
        *ROOT.glob("*/README.md"),
        *ROOT.glob("docs/*.md"),
    ]:
        if page.name != "upgrading.md":
            yield page, page.read_text(encoding="utf-8")
    for package in ("symphony_fl", "clients", "strategies"):
        for file in (ROOT / package).rglob("*.py"):
            if "symphony " in (source := file.read_text(encoding="utf-8")):
                for node in ast.walk(ast.parse(source)):
                    if isinstance(node, ast.JoinedStr):
                        yield (
                            file,
                            "".join(
                                part.value if isinstance(part, ast.Constant) else " " for part in node.values
                            ),
                        )
                    elif isinstance(node, ast.Constant) and isinstance(node.value, str):
                        yield file, node.value


def test_mentioned_commands_and_flags_exist():
    root, faults, count = typer.main.get_command(_app()), set(), 0
    for file, text in list_texts():
        for mention in MENTION.findall(text):
            command, words = root, mention.partition(" symphony ")[0].split()
            while words and words[0].rstrip(".:") in getattr(command, "commands", ()):
                command = command.commands[words.pop(0).rstrip(".:")]
            known = {"--help", *(name for one in command.params for name in (*one.opts, *one.secondary_opts))}
            flags = {word.rstrip(".:").partition("=")[0] for word in words if re.match(r"--[a-z]", word)}
            count += 1
            if (command is root and words[0].rstrip(":") != "step") or flags - known:
                faults.add(f"{file.name}: symphony {mention}")
    assert count > 300 and not faults


def test_the_help_opens_with_the_main_path(capsys):
    assert main(["--help"]) == 0
    first = capsys.readouterr().out.partition("Start here")[2].partition("Runs")[0]
    assert re.findall(r"^\W {1,2}(\w+) ", first, re.MULTILINE) == [
        "train",
        "eval",
        "predict",
        "chat",
        "export",
        "up",
    ]
