"""Error replies. A device sends only text meant for the network; a simulation sends the full error.

Flower sends the text of any exception a ClientApp raises to the SuperLink. In simulation the SuperLink is the user's
own, and the user wants the reason; a device's SuperLink belongs to someone else.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from logging import ERROR

from flwr.app import Context, Message
from flwr.common import log

from symphony_fl.errors import LocalError, PublicError, new_reference, told

Handler = Callable[[Message, Context], Message]


class Refused(PublicError, RuntimeError):
    """A failure to answer a message, with text that is safe to send off the device."""


class NodeError(LocalError, RuntimeError):
    """A misconfigured node. The message explains the fix."""


def on_device(context: Context) -> bool:
    """Return whether the node is a real device: it has a socket or state directory set, or a SuperNode started it."""
    location = context.node_config.get("socket") or context.node_config.get("home")
    return bool(location) or os.path.basename(sys.argv[0]) == "flwr-clientapp"


def refusing(message: Message, context: Context, call_next: Handler) -> Message:
    """Log a device's errors in full and re-raise only their public text. This is a ClientApp mod."""
    try:
        return call_next(message, context)
    except Exception as error:
        if not on_device(context) or isinstance(error, Refused):
            raise
        reference = new_reference()
        kind = message.metadata.message_type
        log(ERROR, "failed to handle a %s message (%s)", kind, reference, exc_info=error)
        raise Refused(told(error, reference)) from None
