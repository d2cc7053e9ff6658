"""Twelve model-written tools without effects, which fill the prompt of `episodes.py`."""

from typing import Literal

DISPOSABLE = True


def switch_lights(target: str, state: Literal["on", "off"]) -> str:
    """Turn lights on or off.

    Args:
        target: A device, area or floor.
        state: The new state.
    """
    return "done"


def switch_fans(target: str, state: Literal["on", "off"]) -> str:
    """Turn fans on or off.

    Args:
        target: A device, area or floor.
        state: The new state.
    """
    return "done"


def set_brightness(target: str, percent: int) -> str:
    """Set the brightness of lights.

    Args:
        target: A device, area or floor.
        percent: 0 to 100.
    """
    return "done"


def set_color(target: str, color: str) -> str:
    """Set the color of lights.

    Args:
        target: A device, area or floor.
        color: Such as blue.
    """
    return "done"


def set_fan_speed(target: str, percent: int) -> str:
    """Set the speed of fans.

    Args:
        target: A device, area or floor.
        percent: 0 to 100.
    """
    return "done"


def set_volume(target: str, percent: int) -> str:
    """Set the volume to a level.

    Args:
        target: A device, area or floor.
        percent: 0 to 100.
    """
    return "done"


def set_blinds(target: str, percent: int) -> str:
    """Open the blinds to a position.

    Args:
        target: A device, area or floor.
        percent: 0 to 100.
    """
    return "done"


def play_music(target: str, name: str) -> str:
    """Play an album or an artist.

    Args:
        target: A device, area or floor.
        name: Its name.
    """
    return "done"


def get_temperature(target: str) -> str:
    """Get the current temperature.

    Args:
        target: A device, area or floor.
    """
    return "done"


def start_timer(minutes: int, name: str) -> str:
    """Start a new timer.

    Args:
        minutes: The duration.
        name: Its name.
    """
    return "done"


def extend_timer(minutes: int, name: str) -> str:
    """Add time to a running timer.

    Args:
        minutes: The duration.
        name: Its name.
    """
    return "done"


def shorten_timer(minutes: int, name: str) -> str:
    """Remove time from a running timer.

    Args:
        minutes: The duration.
        name: Its name.
    """
    return "done"
