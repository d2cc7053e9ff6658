"""Programs written against a release keep their imports and calls. See `tests/support/public_surface.py`.

The snapshots from 0.2 on cover their API reference. 0.1 had none: its snapshot covers every module with an
`__all__`, and the other library modules whose interface survived.
"""

import subprocess
import sys
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name

import pytest
from public_surface import accepts_calls, list_arguments

from symphony_fl.aliases import ALIASES
from symphony_fl.exchange.messages.session import Expectation

HERE = Path(__file__).parent
OPTIONAL_PACKAGES = ("tensorboard", "wandb")
UNIFORM_PRIOR = {
    "symphony_fl.learning.rl.label_skew:compute_offsets",
    "symphony_fl.learning.rl.supervised:PRIOR_DRAWS",
}
ROW_WARNINGS = {  # a row that names other data is rejected, so `warn` became `folder`
    "symphony_fl:PromptAnswer.request_row",
    "symphony_fl.learning.skills.datasets.prompt_answer:PromptAnswer.request_row",
    "symphony_fl.sources.databases.questions:read_scope",
    "symphony_fl.sources.databases.skill:DatabaseSkill.request_row",
}
KNOWN_BREAKS = {
    "0.1.0": {
        "symphony_fl.recipe:Recipe",  # the constructor follows the schema; `load_recipe` translates old keys
    },
    "0.2.0": set(),
    "b85a6fcd": UNIFORM_PRIOR,
    "0.3.0": UNIFORM_PRIOR,
    "0.4.0": UNIFORM_PRIOR | ROW_WARNINGS,
}


def find_break(path, arguments):
    try:
        value = resolve_name(path)
    except (ImportError, AttributeError) as error:
        return None if error.name in OPTIONAL_PACKAGES else str(error)
    if not arguments:
        return None
    current = list_arguments(value)
    if current is None:
        return "not callable"
    old = arguments.removesuffix(")").split()
    renamed = getattr(value.__init__ if isinstance(value, type) else value, "old_keywords", {})
    if accepts_calls(old, current) or accepts_calls(old, [renamed.get(name, name) for name in current]):
        return None
    return f"{old} became {current}"


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
@pytest.mark.parametrize("version", KNOWN_BREAKS)
def test_released_names_and_arguments_still_exist(version):
    breaks = {}
    for line in (HERE / f"surface-{version}.txt").read_text().splitlines():
        if not line.startswith(" "):
            module = line
            continue
        name, _, arguments = line.strip().partition("(")
        if problem := find_break(f"{module}:{name}", arguments):
            breaks[f"{module}:{name}"] = problem
    assert set(breaks) == KNOWN_BREAKS[version], "\n".join(f"{path}: {why}" for path, why in breaks.items())


@pytest.mark.parametrize("new", ["a * c=", "b a= * c=", "a b * c=", "a * b= c=", "a b= * c= d", "a b="])
def test_incompatible_signatures_are_detected(new):
    old = ["a", "b=", "*", "c="]
    assert accepts_calls(old, ["a=", "b=", "c=", "d="])
    assert not accepts_calls(old, new.split())


def test_every_alias_warns_and_gives_the_current_object():
    for old, new in ALIASES.items():
        sys.modules.pop(f"symphony_fl.{old}", None)
        with pytest.warns(DeprecationWarning, match=f"{old.replace(':', '.')} is deprecated"):
            value = resolve_name(f"symphony_fl.{old}")
        assert value is (resolve_name(f"symphony_fl.{new}") if isinstance(new, str) else new)


def test_aliases_hide_no_current_module():
    for old in ALIASES:
        path = HERE.parents[1] / "symphony_fl" / old.replace(".", "/")
        assert not path.with_suffix(".py").exists() and not (path / "__init__.py").exists(), old


def test_warnings_point_at_the_importing_line():
    code = (
        "from symphony_fl.learning.skills.symbolic import SYMBOLIC\n"
        "from symphony_fl.learning.model import ModelError\n"
        "import symphony_fl.cli.requests.ask as old, symphony_fl.cli.ask as new; assert old is new\n"
        "from symphony_fl.learning.skills import get_skill; assert get_skill('reverse') is SYMBOLIC[0]"
    )
    done = subprocess.run([sys.executable, "-c", code], cwd=HERE.parents[1], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert all(f"<string>:{line}: DeprecationWarning" in done.stderr for line in (1, 2, 3))


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_unknown_names_still_fail():
    assert not hasattr(import_module("symphony_fl.tracking"), "nothing")
    with pytest.raises(ModuleNotFoundError):
        import_module("symphony_fl.cli.requests.nothing")


def test_a_renamed_argument_is_accepted_under_one_name():
    session = object()
    with pytest.warns(DeprecationWarning, match="terms"):
        assert Expectation(terms=session, senders=()).terms is session
    with pytest.raises(TypeError, match="terms"):
        Expectation(terms=session, session=session, senders=())
