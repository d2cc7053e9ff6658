"""Detection of ClientApps that cannot work with gossip, and the messages that explain them."""

from __future__ import annotations

import inspect
import traceback

from symphony_fl.flower.errors import GossipError

MOD_ORDER = (
    "gossip_mod() must be the first mod, as in ClientApp(mods=[gossip_mod(), other_mod]). An earlier mod sees no "
    "model, so its noise or clipping would be left out; if it needs none, use gossip_mod(allow_earlier_mods=True)"
)
LEGACY_API = (
    "NumPyClient apps, ServerAppComponents and workflows such as SecAgg+ are not supported; "
    "use Flower's Message API, with @app.train() and GossipStrategy().start()"
)
SECAGG = "SecAgg and SecAgg+ are not supported, because receivers read each update; remove their mod, or use FedAvg"

# These apps fail in Flower's code, often before `gossip_mod` runs, so only the error's text identifies them.
_EXPLANATIONS = {
    "gossip_mod() must be the first mod": MOD_ORDER,
    "fitins.parameters": LEGACY_API,
    "evaluateins.parameters": LEGACY_API,
    "secaggplus_configs": SECAGG,
    "expects exactly one ArrayRecord": f"Flower's privacy mods need a single ArrayRecord. {MOD_ORDER}",
}
_TRANSPARENT_MODULES = (".mod.utils", ".mod.comms_mods")  # Flower's chaining of mods, and its size loggers


def explain_failure(reason: str) -> str:
    """Return the explanation of a client's error text if it shows an unsupported app, else an empty string."""
    return next((text for marker, text in _EXPLANATIONS.items() if marker in reason), "")


def check_mod_order() -> None:
    """Raise GossipError if the calling mod runs inside another mod, except one of Flower's size loggers.

    Flower does not show a mod its position, so the call stack is read, up to the ClientApp.
    """
    callers = []
    is_in_app = False
    for frame, _ in traceback.walk_stack(inspect.currentframe()):
        module = frame.f_globals.get("__name__", "")
        is_flower = module.startswith("flwr.")
        is_in_app |= is_flower
        if is_flower and frame.f_code.co_qualname == "ClientApp.__call__":
            break
        if not module.startswith(f"{__package__}.") and not (
            is_flower and module.endswith(_TRANSPARENT_MODULES)
        ):
            callers.append(frame.f_code.co_qualname)
    if callers and is_in_app:
        raise GossipError(f"{callers[0]}: {MOD_ORDER}")
