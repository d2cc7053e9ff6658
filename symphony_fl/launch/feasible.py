"""Checks of the node count, the model and the memory before Flower starts."""

from __future__ import annotations

from pathlib import Path

from symphony_fl.config.feedback import FileOptions, HomeSourceOptions
from symphony_fl.config.limits import LimitOptions
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError, RecipeError
from symphony_fl.launch.ray_cluster import ADDRESS, RayClusterError, check_cluster, read_cluster_address
from symphony_fl.learning.model import smollm2
from symphony_fl.learning.model.hardware import expire_probe, is_cpu
from symphony_fl.learning.model.model_check import ModelError, chosen_device
from symphony_fl.learning.model.modules.hub import check_hub_model
from symphony_fl.storage.event_files import event_files
from symphony_fl.storage.folders import SQLITE, sqlite_file

MAX_NODES = 1000
"""SuperNodes of one simulation. Flower's own time per round grows with their square: 100 took 0.3 to 0.4 s, 1000 took 6
to 10 s."""


def check_feasible(recipe: Recipe, in_process: bool) -> None:
    """Reject a recipe that needs real devices, an unavailable model, or more memory than this machine has.

    `in_process` means that it runs without Flower's and Ray's processes; see `check_simulated` and `plan_resources`.

    Raises
    ------
    RecipeError
        Names the field, its value and the allowed values.
    """
    expire_probe()
    check_simulated(recipe, in_process)
    for cohort in recipe.list_cohorts():
        check_model_exists(cohort.model.name, cohort.model.revision)
    from symphony_fl.launch.resources import plan_resources  # loads numpy

    plan_resources(recipe, in_process=in_process)


def check_simulated(recipe: Recipe, in_process: bool) -> None:
    """Reject settings that a simulation cannot honour, such as device-only features or too many SuperNodes.

    Also checks the tracking URI, the feedback file and any configured Ray cluster. No model is loaded.
    An `in_process` run, without Flower's and Ray's processes, has no SuperNode limit but cannot use a Ray cluster.

    Raises
    ------
    RecipeError, FolderError
        Names the field, its value and the allowed values.
    """
    check_needs_no_devices(recipe)
    if not event_files(recipe.tracking.uri):
        _check_address(recipe.tracking.uri)
    if recipe.exchange.transport != "superlink":
        raise RecipeError(
            f"exchange.transport = {recipe.exchange.transport!r}: must be 'superlink' in a simulation; to "
            "run on devices, pass --network DIR"
        )
    if address := read_cluster_address():
        if in_process:
            raise RecipeError(f"{ADDRESS}: has no effect with --in-process; unset one of them")
        try:
            check_cluster(address)
        except RayClusterError as error:
            raise RecipeError(str(error)) from None
    share, device = recipe.limits.gpu_share, recipe.model.device
    if share != LimitOptions().gpu_share and is_cpu(chosen_device(device)):
        raise RecipeError(
            f"limits.gpu_share = {share:g}: has no effect because model.device = {device!r} is the CPU"
        )
    source = getattr(recipe.feedback, "source", None)
    if isinstance(source, HomeSourceOptions):
        raise RecipeError(
            "feedback.source = 'home': must be 'file' or 'taste' in a simulation, whose agents start "
            "without feedback; to run on devices, pass --network DIR"
        )
    if isinstance(source, FileOptions) and not Path(source.path).expanduser().is_file():
        raise LocalRecipeError(f"feedback.source.path = {source.path!r}: must be a file")
    nodes = -(-recipe.places // recipe.agents_per_node)
    if nodes > MAX_NODES and not in_process:
        least = -(-recipe.places // MAX_NODES)
        joiners = f" with guests.most = {recipe.guests.most}" if recipe.guests.most else ""
        raise RecipeError(
            f"agents = {recipe.agents}{joiners}: needs {nodes} SuperNodes with agents_per_node = "
            f"{recipe.agents_per_node}, but at most {MAX_NODES} can be simulated (Flower's round time grows "
            f"quadratically); set agents_per_node={least} or more, or pass --in-process"
        )


def check_needs_no_devices(recipe: Recipe) -> None:
    """Raise RecipeError if the recipe is autonomous or starts from a run stored on devices, so cannot be simulated."""
    if recipe.adapter.earlier_run:
        raise RecipeError(
            f"adapter.start = {recipe.adapter.start!r}: needs --network; without it, give the run's path"
        )
    if recipe.autonomous:
        raise RecipeError(
            "strategy = 'autonomous': needs devices; start them with `symphony network` and `symphony up`, then pass "
            "--network DIR. To simulate the same learning, use strategy 'gossip', as the default recipe does"
        )


def _check_address(uri: str) -> None:
    """Raise LocalRecipeError for an invalid tracking URI or a relative path, which Flower would resolve differently."""
    file = sqlite_file(uri)
    if uri and not (file.is_absolute() if file else "://" in uri or uri.startswith(("/", "databricks"))):
        raise LocalRecipeError(
            f"tracking.uri = {uri!r}: must be a URL such as http://HOST:PORT, or use an absolute path, as "
            f"in {SQLITE}{Path.home()}/mlflow.db"
        )


def check_model_exists(name: str, revision: str = "") -> None:
    """Reject a Hugging Face model that is neither in the local cache nor on a reachable hub.

    Raises
    ------
    RecipeError
        It names the model, and why it is unavailable.
    """
    if name == "smollm2":
        name, revision = smollm2.REPOSITORY, smollm2.REVISION
    try:
        check_hub_model(name, revision)
    except ModelError as error:
        raise LocalRecipeError(str(error), "model: cannot be used here") from None
