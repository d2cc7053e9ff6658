"""Write the upgrade fixtures with a release's own code.

    git archive f7268cb | tar x -C OLD && cd OLD && python PATH/write_fixtures.py 0.1

Release 0.1 is f7268cb and 0.2 is 126de19. Run the current release once before, so that the toy model is cached.

surface-RELEASE.json   commands and flags, recipe keys and HTTP routes
data-RELEASE.tar.xz    bundled recipes, runs and a gateway database; the keys in it protect nothing
"""

import dataclasses
import io
import json
import os
import shutil
import sys
import tarfile
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
RELEASE = sys.argv[1]
SMALL = (
    "agents=2 rounds=3 adapter.rank=1 adapter.targets=[v_proj] learner.steps=1 learner.prompts=8 "
    "tasks.held_out=4 tasks.evaluate_every=3 tasks.skills=[sort,max] tracking.agents=false"
)
RUNS = {
    "0.1": {
        "default": "default agents=4",
        "clip": "default agents=4 exchange.robust=clip exchange.encryption=edge",
        "selfplay": "selfplay selfplay.bootstrap=60 selfplay.share=2 reward.shared=both",
        "choco": "choco",
        "fedavg": "fedavg",
        "async": "async_gossip clock.speeds=[1,2]",
        "centralized": "async2_decentralized agents=3",
    },
    "0.2": {"default": "default agents=3 selfplay.bootstrap=0 ledger=true"},
}[RELEASE]


def write_run(root, name, command):
    """Run to the end, and copy the directory in round 2, when the updates are signed but not yet delivered."""
    from loopback import real_network

    from strategies import server_app
    from strategies.recorder import Recorder

    base, *overrides = command.split()
    recipe = load_recipe(base, [*SMALL.split(), *overrides])
    folder = root / "finished" / name
    folder.mkdir(parents=True)
    (folder / "recipe.json").write_text(recipe.to_json())
    log_figures = Recorder.log_figures

    def copy_run(recorder, round):
        if round == 2:
            shutil.copytree(folder, root / "interrupted" / name)
        log_figures(recorder, round)

    Recorder.log_figures = copy_run
    with real_network(recipe, folder).working() as grid:
        getattr(server_app, "_run" if RELEASE == "0.1" else "run_rounds")(
            grid, server_app.Run(recipe, name, folder)
        )
    Recorder.log_figures = log_figures
    shutil.rmtree(folder / "plots")
    if name != "default":  # only the final adapters are compared
        for file in [*folder.glob("agents/*/*.*"), *folder.glob("tracking*")]:
            file.unlink()


def write_database(root):
    from symphony_fl.gateways.store import Entry, RequestStore
    from symphony_fl.requests.request import Request

    store = RequestStore(f"sqlite:///{root}/requests.db")
    entry = Entry("a" * 32, "author", "completed", 1.0, Request("sort cba"), (), {"answer": "abc"})
    store.add(entry)
    store.show(entry, ["b" * 32])
    store.judge("b" * 32, "judge", 2.0)
    store.close()


def write_archive(root):
    cache = os.environ.get("SYMPHONY_CACHE") or str(Path.home() / ".cache/symphony-fl")
    with tarfile.open(HERE / f"data-{RELEASE}.tar.xz", "w:xz") as archive:
        for file in sorted(root.rglob("*")):
            name = str(file.relative_to(root))
            if not file.is_file() or name.startswith("symphony/") or file.name == "README.md":
                continue
            data = file.read_bytes()
            if file.suffix in (".json", ".jsonl"):
                data = data.replace(bytes(root), b"@ROOT@").replace(cache.encode(), b"@CACHE@")
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(data), 0o600
            archive.addfile(entry, io.BytesIO(data))


def read_first_surface():
    from symphony_fl.cli import _parser
    from symphony_fl.options import Recipe
    from symphony_fl.tracking import flat_items

    commands = {
        name: " ".join(
            word for action in parser._actions[1:] for word in action.option_strings or action.choices or ()
        )
        for name, parser in _parser()._actions[-1].choices.items()
    }
    return {"commands": commands, "keys": flat_items(dataclasses.asdict(Recipe())), "routes": []}


if __name__ == "__main__":
    sys.path[:0] = [
        ".",
        "tests/support",
        *map(str, Path("tests/support").glob("*/")),
        str(HERE.parents[1] / "support"),
    ]
    if RELEASE == "0.1":
        from symphony_fl.recipe import load_recipe, recipe_names
    else:
        from symphony_fl.config.recipe import load_recipe, recipe_names
    with tempfile.TemporaryDirectory() as temporary:
        root = Path(temporary)
        os.environ["SYMPHONY_HOME"] = str(root / "symphony")
        shutil.copytree("recipes", root / "recipes")
        for name in recipe_names():
            (root / "recipes" / f"{name}.json").write_text(load_recipe(name).to_json())
        for name, command in RUNS.items():
            write_run(root, name, command)
        if RELEASE != "0.1":
            write_database(root)
        write_archive(root)
        if RELEASE == "0.1":
            surface = read_first_surface()
        else:
            from released_surface import list_commands, list_routes

            surface = {"commands": list_commands(), "routes": list_routes(root / "finished/default")}
    (HERE / f"surface-{RELEASE}.json").write_text(json.dumps(surface, indent=1) + "\n")
