"""Write the upgrade fixtures with a release's own code.

    git archive f7268cb | tar x -C OLD && cd OLD && python PATH/write_fixtures.py 0.1

Release 0.1 is f7268cb and 0.2 is 126de19. The release after them also calls itself 0.2.0, and is named by its commit,
b85a6fcd. Release 0.3 is 6b0867c7, 0.4 is 79c8d330 and 0.5 is a8fff842. Put OLD on PYTHONPATH, and run the current
release once before, so that the toy model is cached. Delete OLD/tests/support/released_jobs.py, so that the
current one is used.

data-RELEASE.tar.xz    bundled recipes, runs and a gateway database; the keys in it protect nothing
                       from b85a6fcd also: a run on model-written rows, devices, and messages of the drop-in
                       from 0.3 also: a database run, a reward run, their answers, peers and invitations
                       from 0.4 also: a private run from one file with its warm start, a run with tools, and two cohorts
                       from 0.5 also: a run on tools alone, one on sheets, and a tracking destination
"""

import dataclasses
import io
import json
import os
import queue
import shutil
import sys
import tarfile
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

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
    "b85a6fcd": {
        "default": "default agents=3 selfplay.bootstrap=0 ledger=true",
        "tree": "scalable agents=3 selfplay.bootstrap=0",
    },
    "0.3": {"default": "default agents=3 selfplay.bootstrap=0 ledger=true"},
    "0.4": {"default": "default agents=3 selfplay.bootstrap=0 ledger=true"},
    "0.5": {"default": "default agents=3 selfplay.bootstrap=0 ledger=true"},
}[RELEASE]
HAS_PEERS = RELEASE not in ("0.1", "0.2", "b85a6fcd")
HAS_PRIVACY = HAS_PEERS and RELEASE != "0.3"
HAS_REQUESTS = HAS_PRIVACY and RELEASE != "0.4"
KEPT_WHOLE = ("default", "rows", "database", "reward", "private", "tools", "cohorts", "requests", "sheets")
CENTURY_HOURS = 876_000
REWARD = """
def variety(completions, scale, **kwargs):
    return [len(set(text)) / int(divisor) for text, divisor in zip(completions, scale)]
"""
TURNS_REWARD = """
def turns(completions, **kwargs):
    return [len(messages) / 10 for messages in completions]
"""
TOOLS = '''
def look(place: str) -> str:
    """Look.

    Args:
        place: Where.
    """
    return f"a key on the {place}"
'''
AUTONOMOUS = "agents=3 rounds=8 strategy.window=2 selfplay.bootstrap=0 tracking.plots=false"


def write_run(root, name, recipe):
    """Run to the end, and copy the directory in round 2, when the updates are signed but not yet delivered."""
    from loopback import real_network

    from strategies import server_app
    from strategies.recorder import Recorder

    folder = root / "finished" / name
    folder.mkdir(parents=True, exist_ok=True)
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
    shutil.rmtree(folder / "plots", ignore_errors=True)  # a run without scores has none
    if name not in KEPT_WHOLE:  # only the final adapters are compared
        for file in [*folder.glob("agents/*/*.*"), *folder.glob("tracking*")]:
            file.unlink()


def write_train_runs(root):
    """Write runs as `symphony train` plans them, with their data and a small random chat model.

    Paths identify a run, so they are relative to the home directory, which a test can move.
    """
    from random_models import character_tokenizer, random_model

    from symphony_fl.config.recipe import recipe_from_json
    from symphony_fl.training.plan import TrainRequest, plan_training, save_recipe

    model, data = root / "inputs/model", root / "inputs/tickets.csv"
    random_model("llama", max_position_embeddings=1024, initializer_range=0.2).save_pretrained(model)
    tokenizer = character_tokenizer()
    tokenizer.chat_template = "{% for m in messages %}{{ m.role[0] }}:{{ m.content }}\n{% endfor %}a:"
    tokenizer.save_pretrained(model)
    kinds = ["parcel,late", "refund,money", "login,account"]
    data.write_text("text,label,system\n" + "".join(f"{n} {kinds[n % 3]},be brief\n" for n in range(120)))
    overrides = "rounds=3 adapter.rank=1 adapter.targets=[v_proj] learner.steps=1 tracking.agents=false"
    jobs = {"rows": ("tickets.csv", {}, "")} | (write_job_inputs(root / "inputs") if HAS_PEERS else {})
    if HAS_PRIVACY:
        write_caller(root / "inputs/caller")
    for name, (file, rows, more) in jobs.items():
        base = "inputs/caller" if name in ("tools", "requests") else "inputs/model"
        settings = f"{overrides} {more} model.name=~/{base}".split()
        request = TrainRequest(
            [f"~/inputs/{file}"] * bool(file), str(root / base), 2, rows=rows, overrides=settings
        )
        if name == "cohorts":
            request = dataclasses.replace(request, agents=3, other_models=[str(root / "inputs/caller")])
        with mock.patch.dict(os.environ, HOME=str(root)):
            recipe, run = plan_training(request, print), root / "finished" / name
            if name == "cohorts":  # the plan resolves the second model's path
                recipe = recipe_from_json(recipe.to_json().replace(str(root), "~"))
            save_recipe(recipe, run)
            write_run(root, name, recipe)
            if HAS_PEERS:
                from released_jobs import record_answers

                (root / f"inputs/{name}-answers.json").write_text(json.dumps(record_answers(run)))
            if name == "private":
                copy_start(root, recipe)


def copy_start(root, recipe):
    """Copy a run's cached warm start, which another CPU would round differently."""
    from symphony_fl.build.learners import start_name
    from symphony_fl.learning.model.model_cache import models_folder

    (file,) = models_folder().glob(f"{start_name(recipe)}-*/adapter.npy")
    shutil.copytree(file.parent, root / "cache/models" / file.parent.name)


def write_caller(folder):
    """Write a small model with another tokenizer, which often calls a tool."""
    import chat_models
    import torch
    from safetensors.torch import load_file, save_file

    with mock.patch.object(chat_models, "_WIDTH", 8):
        chat_models.save_chat_model(folder, "smollm2", says=['look("desk")'])
    weights = load_file(folder / "model.safetensors")
    weights["lm_head.weight"] *= 0.5
    weights["model.layers.0.self_attn.o_proj.weight"] += 0.1 * torch.eye(8)  # gives the adapter a gradient
    save_file(weights, folder / "model.safetensors", {"format": "pt"})


def write_job_inputs(folder):
    """Write a database, prompts, a reward function and tools. Return each job's file, row options and overrides."""
    from shop_database import write_shop

    write_shop(folder / "shop.sqlite")
    (folder / "prompts.csv").write_text(
        "prompt,scale\n" + "".join(f"Name thing {n}.,12\n" for n in range(120))
    )
    (folder / "rewards.py").write_text(REWARD)
    reward = {"rewards": ["~/inputs/rewards.py:variety"], "max_new_tokens": 12}
    small = "tasks.held_out=4 tasks.validation=4"
    jobs = {
        "reward": ("prompts.csv", reward, small),
        "database": ("shop.sqlite", {}, f"{small} learner.supervised=2 learner.prompts=1"),
    }
    if not HAS_PRIVACY:
        return jobs
    (folder / "tools.py").write_text(TOOLS)
    (folder / "turns.py").write_text(TURNS_REWARD)
    tools = {"tools": ["~/inputs/tools.py"], "rewards": ["~/inputs/turns.py:turns"], "turn_tokens": 6}
    episodes = "tasks.rows.warm_start=0 learner.max_new_tokens=120 learner.prompts=2 learner.samples=4"
    if HAS_REQUESTS:
        (folder / "sheets").mkdir()
        (folder / "sheets/customers.csv").write_text(
            "id,name,city\n"
            + "".join(f"{n},Name {n},{['Lyon', 'Oslo', 'Porto'][n % 3]}\n" for n in range(1, 13))
        )
        (folder / "sheets/orders.csv").write_text(
            "id,customer_id,total\n" + "".join(f"{n},{1 + n % 12},{7 * n}\n" for n in range(1, 31))
        )
        alone = "tasks.held_out=4 tasks.rows.warm_start=0 learner.max_new_tokens=120 learner.supervised=4"
        jobs["requests"] = ("", {"tools": ["~/inputs/tools.py"]}, f"{alone} learner.prompts=2")
        jobs["sheets"] = ("sheets", {}, f"{small} learner.supervised=2")
    return jobs | {
        "private": ("tickets.csv", {}, "privacy.epsilon=8 learner.supervised=12"),
        "tools": ("prompts.csv", tools, f"{small} {episodes}"),
        "cohorts": ("tickets.csv", {"public": True}, f"{small} cohorts.share=4"),
    }


def write_devices(root):
    """Write an autonomous run with its three devices, and a backlog that the server has not confirmed."""
    from devices_on_grid import Devices

    from clients.autonomy.backlog import Backlog
    from strategies import server_app
    from symphony_fl.launch.run_directory import prepare_folder

    recipe = load_recipe("autonomous", [*SMALL.split(), *AUTONOMOUS.split()])
    folder = prepare_folder(recipe, root / "autonomous/run").parent
    devices = Devices(folder.parent, recipe.agents)
    try:
        with devices.loop.working() as grid:
            server_app.run_rounds(grid, server_app.Run(recipe, "run", folder))
    finally:
        devices.close()
    for file in [*folder.parent.glob("*/*.log"), folder / "origin.json"]:
        file.unlink(missing_ok=True)
    backlog = Backlog(root / "backlog.sqlite", capacity=2)
    for round in (1, 2, 3):
        backlog.add("train", round, {"metrics": {"reward/local": round / 4}})


def write_invitation(root):
    """Write an unused invitation to a network and to the autonomous run, as `symphony invite` prints it."""
    from symphony_fl.edge.invitations import Invitations, invite
    from symphony_fl.edge.membership import OperatedRun

    network = root / "autonomous/network"
    Invitations(network, b"a certificate")
    to_run = OperatedRun(root / "autonomous/run").invite(3, CENTURY_HOURS)
    (network / "printed").write_text(f"{invite(network, '127.0.0.1:9092', 3, CENTURY_HOURS)}/{to_run}")


def write_peers(folder):
    """Write two peers that fail before the last two rounds, their join messages, and their weights once resumed."""
    import numpy as np
    import peer_app
    from released_jobs import PEER_ROUNDS, build_peer, resume_peers

    from symphony_fl.mesh.endpoint import Endpoint

    invitations, failing, call, messages = queue.Queue(), threading.Barrier(2), Endpoint.call, {}

    def app(message, context):
        if message.content["config"]["server-round"] == PEER_ROUNDS - 1:
            failing.wait()
            raise SystemExit  # from 0.4 on, a peer survives an ordinary exception
        return peer_app.client(message, context)

    def record(endpoint, destination):
        reply = call(endpoint, destination)
        messages[destination.delivery.hex()] = reply.hex()
        return reply

    with ThreadPoolExecutor(2) as pool, mock.patch.object(Endpoint, "call", record):
        founder = build_peer(folder, 0, app, invitations.put)
        first = pool.submit(founder.start, peer_app.build_arrays(), PEER_ROUNDS, hours=0.01)
        invitation = invitations.get(timeout=60)
        second = pool.submit(build_peer(folder, 1, app).join, invitation)
        assert all(isinstance(peer.exception(), SystemExit) for peer in (second, first))
    (folder / "join.json").write_text(json.dumps({"invitation": invitation, "replies": messages}))
    results = resume_peers(shutil.copytree(folder, folder.with_name(".resumed")))
    np.save(folder / "weights.npy", [result.arrays["weight"].numpy() for result in results])


def write_destination(root):
    """Write the record of an inherited tracking store."""
    from symphony_fl.tracking.destination import save_environment

    (root / "destination").mkdir()
    with mock.patch.dict(os.environ, MLFLOW_TRACKING_URI="http://127.0.0.1:1", MLFLOW_EXPERIMENT_NAME="team"):
        save_environment(root / "destination")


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
            if not file.is_file() or name.startswith(("symphony/", ".")) or file.name == "README.md":
                continue
            data = file.read_bytes()
            if file.suffix in (".json", ".jsonl", ".yaml"):
                data = data.replace(bytes(root), b"@ROOT@").replace(cache.encode(), b"@CACHE@")
            for path in (root, Path.cwd(), Path.home(), HERE.parents[2], sys.prefix):
                assert f"{path}/".encode() not in data, f"{name} contains {path}"
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(data), 0o600
            archive.addfile(entry, io.BytesIO(data))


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
            base, *overrides = command.split()
            write_run(root, name, load_recipe(base, [*SMALL.split(), *overrides]))
        if RELEASE not in ("0.1", "0.2"):
            from drop_in_transcript import RULES, record_transcript
            from namespaces import loopback_only

            write_train_runs(root)
            with loopback_only():
                write_devices(root)
                if HAS_PEERS:
                    write_invitation(root)
                    write_peers(root / "peers")
            for rule in RULES:
                record_transcript(rule, root / "drop_in")
        if RELEASE != "0.1":
            write_database(root)
        if HAS_REQUESTS:
            write_destination(root)
        write_archive(root)
