"""`symphony train --peers` and `symphony up --join` with its invitation: one command on each device."""

from __future__ import annotations

import shlex
import shutil
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

import typer

from symphony_fl.build.cohorts import choose_cohort
from symphony_fl.build.privacy import compute_plan_cost
from symphony_fl.build.resources import check_budget, resolve_resources, set_local_resources
from symphony_fl.build.weights import describe_weights
from symphony_fl.cli.arguments import write_result
from symphony_fl.config.allowed import REAL_CELLS, Allowed
from symphony_fl.config.bindings import Bindings
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError, load_recipe, recipe_from_json
from symphony_fl.config.rows import MAX_LABELS
from symphony_fl.data.labels import find_respellings
from symphony_fl.data.names import list_names
from symphony_fl.data.tables import DataError
from symphony_fl.edge.device import (
    Device,
    Needs,
    check,
    check_options,
    choose_resources,
    lock_device,
    update_budget,
)
from symphony_fl.edge.frames import FrameError, check_place
from symphony_fl.edge.invitations import PEERS_PREFIX, split_invitation
from symphony_fl.edge.lobby import MAX_LABEL_LENGTH, Lobby, await_start, borrow_endpoint, can_share_label
from symphony_fl.edge.member import RunMember, list_unfinished, read_member, run_member
from symphony_fl.edge.stop_order import OPERATOR_KEY
from symphony_fl.environment import require_extra
from symphony_fl.identity.did_key import generate_private_key
from symphony_fl.launch.flower import new_run_folder
from symphony_fl.launch.prebuild import download_models
from symphony_fl.launch.run_directory import AGENTS, RECIPE, check_tracking
from symphony_fl.learning.privacy.budget import charge_plan, read_budget
from symphony_fl.mesh.invitations import Manifest
from symphony_fl.mesh.joining import InvitationRejectedError, Joiner
from symphony_fl.reports.tables import summary_table
from symphony_fl.storage.folders import MEMBER, closed_run_folder, quote_path, safe_name, symphony_folder
from symphony_fl.storage.private import EdgeError, private_file, private_folder
from symphony_fl.training import shared_task
from symphony_fl.training.arguments import TrainRequest
from symphony_fl.training.length import count_draws
from symphony_fl.training.plan import check_new_folder

_say = partial(print, flush=True)


def found_run(
    request: TrainRequest, device: Device, folder: Path | None, *, dry_run: bool, share_count: bool = False
) -> Path | None:
    """Plan a task, print its invitations, wait for the members, and return the new run directory; None if `dry_run`.

    The same request returns its unfinished run instead. `share_count` allows weights that follow the founder's rows.
    """
    device = _prepare_device(device, Needs())
    digest = request.digest
    if not dry_run and (unfinished := _reopen_unfinished(digest, device, folder)):
        return unfinished
    if folder is not None:
        check_new_folder(folder)
    recipe, bindings = shared_task.plan_shared_task(request, _say)
    folder = folder or new_run_folder(recipe)
    _check_name(folder.name)
    if recipe.tasks.rows[0].uses_real_cells:  # by the founder's own choice
        device = replace(device, sources=[*device.sources, REAL_CELLS])
    device = _allow_task(replace(device, bindings=bindings), recipe)
    check_tracking(recipe)
    shared_task.check_own_data(shared_task.bind_recipe(recipe, bindings), [], _say)
    if dry_run:
        return None
    download_models(recipe, _say)
    _charge_plan(device, folder.name, recipe)
    rows = recipe.tasks.rows[0]
    key = generate_private_key()
    with borrow_endpoint(device, recipe.exchange.relay) as (endpoint, did):
        lobby = Lobby(
            key,
            folder.name,
            shared_task.reset_tracking(recipe),
            _say,
        )
        invitations = lobby.serve(endpoint, did)
        inputs = shlex.join(_list_member_inputs(recipe))
        file = "their copy of the public data" if rows.public else "their own data"
        _say(f"\nSend each other member one of these secret commands. FILE is {file}.")
        for invitation in invitations:
            _say(f"\nsymphony up --join {PEERS_PREFIX}{invitation} {inputs}")
        _say(f"\nwaiting for them on UDP {', '.join(endpoint.addresses())}; Ctrl-C cancels the invitations")
        labels = lobby.wait()
        if lobby.rows and (own := shared_task.count_own_rows(shared_task.bind_recipe(recipe, bindings))):
            sizes = _agree_on_sizes(lobby.rows, own, recipe.agents, share_count=share_count)
            request = replace(request, member_rows=sizes)
        if labels != rows.labels or request.member_rows:
            request = shared_task.reuse_counts(request, recipe)
            recipe, _ = shared_task.plan_shared_task(request, lambda line: None, labels)
        if labels != rows.labels:
            _say(f"agreed labels: {shared_task.describe_task(recipe)['labels']}")
            for label, other in find_respellings(recipe.tasks.rows[0].labels).items():
                _say(
                    f"warning: {other!r} and {label!r} are separate classes; `up --label` merges them in a new run"
                )
        if request.member_rows:
            _say(f"agreed weights: {describe_weights(recipe) or 'equal'}; {recipe.rounds} rounds")
    private_file(closed_run_folder(folder) / OPERATOR_KEY, key)
    member = RunMember(
        folder.name, shared_task.reset_tracking(recipe).to_json(), device, Needs(), request=digest
    )
    member.save(folder, shared_task.bind_recipe(recipe, bindings))
    return folder


def _reopen_unfinished(digest: str, device: Device, wanted: Path | None) -> Path | None:
    """Return the founder's unfinished run with these arguments, or else report its latest other one."""
    runs = list_unfinished(device.folder)
    for folder, member in runs.items():
        if member.request == digest and wanted in (None, folder):
            _say(f"resuming the unfinished run {folder}; to start a new one instead, name a new --run-dir")
            reached = replace(member.device, direct=device.direct, announce=device.announce)
            replace(member, device=reached).save(folder, load_recipe(str(folder / RECIPE)))
            return folder
    if runs:
        latest = quote_path(next(iter(runs)))
        _say(
            f"note: starting a new run; to continue your unfinished one, press Ctrl-C and run: symphony resume {latest}"
        )
    return None


def _agree_on_sizes(
    claimed: Mapping[int, int], own: int, members: int, *, share_count: bool
) -> tuple[int, ...]:
    """Return the rows to plan for each member. They depend on the founder's `own` number only with its consent."""
    _say(
        "Members have shared their numbers of rows. From weights that follow the rows, they can work out yours."
    )
    if share_count or (sys.stdin.isatty() and typer.confirm("Use such weights?")):
        return tuple(claimed.get(member, own) for member in range(members))
    _say("note: your number stays private, so the weights are equal; `train --share-count` agrees in advance")
    return (max(claimed.values()),) * members


def join_run(
    text: str,
    device: Device,
    needs: Needs,
    bind: Callable[[str], Bindings],
    *,
    yes: bool,
    share_count: bool = False,
) -> Path:
    """Agree on an invitation's task, and return this device's run directory. A member gets its existing one.

    `bind` returns the owner's files for a skill's name, and `yes` answers the questions. With `share_count`, the
    founder receives the number of rows.
    """
    to_network, invitation = split_invitation(text)
    if invitation is None or to_network is not None:
        raise EdgeError(
            "--join: a network's device serves many runs, so it takes --data NAME=PATH and no --yes"
        )
    if not ((own := bind("task")).data or own.env or own.tools):
        raise EdgeError("--data: is required; name your own file, database or folder, or --tools or --env")
    device = _prepare_device(replace(device, number=invitation.number), needs)
    folder = symphony_folder() / "runs" / f"{_check_name(invitation.name)}-member-{invitation.number}"
    if (folder / MEMBER).is_file() and (member := read_member(folder)).invitation == str(invitation):
        if (folder / AGENTS).exists():
            local = load_recipe(str(folder / RECIPE))
            stored = member.device
            if (bind(local.tasks.rows[0].name), device.folder) != (stored.bindings, stored.folder):
                raise EdgeError(
                    f"this run began with other files, columns, labels or --device; see {folder / MEMBER}"
                )
            device = replace(device, bindings=stored.bindings, models=stored.models)
            replace(member, device=device, needs=needs).save(folder, local)
            return folder
        shutil.rmtree(folder)  # its join failed, so it holds no results
    elif (folder / MEMBER).exists():
        raise EdgeError(f"{folder}: belongs to another invitation; resume that run, or remove the folder")
    with borrow_endpoint(device, invitation.relay) as (endpoint, did):
        joiner = Joiner(endpoint, invitation, did)
        manifest = joiner.fetch_manifest()
        draft = _read_task(manifest)
        if draft.cohorts.models:
            draft = choose_cohort(draft, device.number, partial(_check_model, device))
        _show_task(draft)
        device = _allow_task(replace(device, bindings=bind(draft.tasks.rows[0].name)), draft)
        local = shared_task.bind_recipe(draft, device.bindings)
        if not share_count:
            with suppress(DataError):  # the check of the data explains it
                _note_unused_rows(local, device.number, has_started=bool(manifest.keys))
        _confirm("Download this model if needed, and train it on your data?", yes=yes)
        try:
            labels = _agree_on_labels(local, has_started=bool(manifest.keys), yes=yes)
        except (DataError, RecipeError) as error:
            if "no column" not in str(error):
                raise
            fix = "the file needs the columns of the task above, or name yours with --prompt and --answer"
            raise EdgeError(f"{error}; {fix}") from None
        if share_count:
            _share_count(joiner, local)
        download_models(draft, _say)
        manifest = await_start(joiner, labels, draft.agents, _say)
    recipe = _read_task(manifest).select_cohort(draft.cohort)
    _allow_task(device, recipe)
    if shared_task.differs_beyond_labels(draft.select_cohort(0), recipe.select_cohort(0)):
        _show_task(recipe)
        _confirm("The task's settings have changed. Continue?", yes=yes)
    elif recipe.tasks.rows[0].labels != draft.tasks.rows[0].labels:
        _say(f"agreed labels: {shared_task.describe_task(recipe).get('labels')}")
    member = RunMember(invitation.name, manifest.settings, device, needs, str(invitation))
    member.save(folder, shared_task.bind_recipe(recipe, device.bindings))
    return folder


def follow_run(folder: Path, json_file: str | None = None) -> int:
    """Train as the member of a run directory until the run ends, print its summary, and return 0."""
    result = run_member(folder, _say)
    write_result(json_file, result)
    _say(summary_table(result))
    return 0


def _prepare_device(device: Device, needs: Needs) -> Device:
    """Check the device before anyone waits for it, and apply its owner's limits to this process's memory checks."""
    require_extra("iroh", ["iroh"], "training with peers")
    check_options(device)
    folder = private_folder(device.folder)
    check(folder, needs)
    try:
        check_place(folder / "agent.sock")
    except FrameError as error:
        raise EdgeError(f"--device: {error}") from None
    set_local_resources(replace(choose_resources(device, needs), at_once=1))
    if (device.epsilon, device.privacy_unit) != (None, None):
        with lock_device(folder):
            update_budget(replace(device, folder=folder))
    # Resuming the run must not restore a budget that the owner has changed since.
    return replace(device, folder=folder, epsilon=None, privacy_unit=None)


def _list_member_inputs(recipe: Recipe) -> list[str]:
    """Return the options by which a member names its files for this task."""
    rows = recipe.tasks.rows[0]
    words = []
    if rows.needs_data:
        words += ["--public" if rows.public else "--data", "FILE"]
    if recipe.privacy.epsilon:
        words += ["--test", "PUBLIC_FILE"]
    for flag, entries in (("--reward", rows.rewards), ("--env", [rows.env]), ("--tools", rows.tools)):
        for entry in filter(None, entries):
            words += [flag, entry]
    return words


def _charge_plan(device: Device, run: str, recipe: Recipe) -> None:
    """Charge a private plan to the founder's budget before any joiner sees it. Raises EdgeError beyond the limit."""
    if not recipe.privacy.plan_epsilon:
        return
    with lock_device(device.folder):
        if not charge_plan(device.folder, run, compute_plan_cost(recipe)):
            spent = read_budget(device.folder).describe()
            raise EdgeError(
                f"this device's budget does not cover the plan's count ({spent}); set privacy.units"
            )


def _check_name(name: str) -> str:
    """Return a run's name if it is safe as a directory's on every device. Raises EdgeError."""
    if name != safe_name(name) or not name[0].isalnum() or len(name) > 128:
        raise EdgeError(
            f"run name {name!r:.140}: must be at most 128 letters and digits, with '.', '_' or '-' between"
        )
    return name


def _read_task(manifest: Manifest) -> Recipe:
    """Parse a manifest's recipe, without the founder's tracking store. Raises EdgeError unless it has one dataset."""
    recipe = recipe_from_json(manifest.settings)
    if len(recipe.tasks.rows) != 1:
        raise EdgeError(
            f"--data: this run has {len(recipe.tasks.rows)} datasets; give each as NAME=PATH, without --yes"
        )
    return shared_task.reset_tracking(recipe)


def _show_task(recipe: Recipe) -> None:
    for topic, text in shared_task.describe_task(recipe).items():
        _say(f"{topic:<10} {text}")


def _allows_model(device: Device, recipe: Recipe) -> bool:
    """Return whether the owner has named the recipe's model, or none."""
    return not device.models or bool({shared_task.name_model(recipe), recipe.model.name} & set(device.models))


def _check_model(device: Device, recipe: Recipe) -> None:
    """Raise RecipeError unless the owner allows a cohort's model, and that fits in memory."""
    if not _allows_model(device, recipe):
        raise RecipeError(f"--model {device.models[0]}: the run trains {recipe.base_models}")
    check_budget(recipe, recipe.learner.max_new_tokens + 1, resolve_resources(recipe))


def _allow_task(device: Device, recipe: Recipe) -> Device:
    """Return the device with the task's model allowed. Raises unless the task uses only the owner's other files."""
    model = shared_task.name_model(recipe)
    skill = recipe.tasks.rows[0].name
    if not _allows_model(device, recipe):
        raise EdgeError(f"--model {device.models[0]}: the run trains {model}")
    if unknown := device.bindings.names - {skill}:
        raise EdgeError(f"{min(unknown)}=: the task is named {skill!r}; give the file without a name")
    if Path(model).is_absolute() and not Path(model).is_dir():
        raise EdgeError(
            f"{model}: the model is a folder on the founder's machine; copy it to the same path here"
        )
    unit = read_budget(device.folder).required_unit
    Allowed(frozenset([model]), frozenset(device.sources), device.bindings, unit).check(recipe)
    return replace(device, models=[model])


def _agree_on_labels(local: Recipe, *, has_started: bool, yes: bool) -> list[str]:
    """Check the owner's data, and return the labels that it adds once the owner agrees to share them."""
    labels = shared_task.find_new_labels(local)
    rows = local.tasks.rows[0]
    if labels and has_started:
        raise EdgeError(
            f"{rows.source}: the run has started without the labels {list_names(labels)}; remove their rows, "
            "or add --label YOURS=THEIRS for each"
        )
    if (unfit := [label for label in labels if not can_share_label(label)]) or len(
        labels + rows.labels
    ) > MAX_LABELS:
        raise EdgeError(
            f"{rows.source}: cannot add the answer {(unfit or labels)[0]!r:.80}; a task has at most {MAX_LABELS} "
            f"labels, each one line of up to {MAX_LABEL_LENGTH} characters"
        )
    shared_task.check_own_data(local, labels, _say)
    if labels:
        _say(
            f"Your data adds the labels {', '.join(map(repr, labels))}. To keep one private, remove its rows."
        )
        for line in shared_task.describe_label_mismatch(local, labels):
            if yes:
                raise EdgeError(f"{rows.source}: {line}. To add a label as it is, pass --label NAME=NAME")
            _say(f"warning: {line}")
        _confirm("Share these names with all members?", yes=yes)
    return labels


def _share_count(joiner: Joiner, local: Recipe) -> None:
    """Send the number of the owner's rows to the founder. Raises EdgeError if the run cannot use it."""
    if not (count := shared_task.count_own_rows(local)):
        raise EdgeError("--share-count: this task gives all members the same weight; leave it out")
    try:
        joiner.share_rows(count)
    except InvitationRejectedError:
        raise EdgeError("--share-count: the run has started; leave it out") from None


def _note_unused_rows(local: Recipe, member: int, *, has_started: bool) -> None:
    """Report if the run is too short for the owner's rows."""
    used = local.rounds * count_draws(local, member)
    count = shared_task.count_own_rows(local)
    if count > used and not local.open_ended:
        fix = "" if has_started else "; with --share-count, your work and weight follow their number"
        _say(f"note: this run trains on at most {used:,} of your {count:,} rows{fix}")


def _confirm(question: str, *, yes: bool) -> None:
    """Raise EdgeError unless the user agrees at the terminal, or has passed --yes."""
    if not yes and not sys.stdin.isatty():
        raise EdgeError(f"{question} There is no terminal to ask; add --yes to agree")
    if not yes and not typer.confirm(question):
        raise EdgeError("not joined; the invitation stays valid")
