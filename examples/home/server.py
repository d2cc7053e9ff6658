"""A small simulated home as an MCP server."""

from typing import Annotated, Literal

from mcp.server import MCPServer
from mcp.server.mcpserver.exceptions import ToolError
from pydantic import Field

AREAS = ["Kitchen", "Living Room", "Bedroom", "Garage", "Office", "Guest Room", "First Floor", "Upstairs"]
DEVICES = {
    "lights": ["Bedroom Lamp", "Garage Light", "Play Corner"],
    "fans": ["Ceiling Fan"],
    "players": ["TV", "Speaker"],
    "thermostats": ["Office Thermostat"],
}

Target = Annotated[str, Field(description="A device, area or floor.")]
Percent = Annotated[int, Field(description="0 to 100.")]
TimerName = Annotated[str, Field(description="The timer's name, if it has one.")]

server = MCPServer("home", log_level="CRITICAL")
settings: dict[str, object] = {}


def find_target(kind: str, target: str) -> str:
    """Return the name of an area, or of a device of this kind."""
    for name in (*AREAS, *DEVICES[kind]):
        if name.casefold() == target.casefold().replace("_", " "):
            return name
    raise ToolError(f"{target} has no {kind}")


def store_setting(name: str, value: object) -> str:
    """Change a setting, and return the confirmation."""
    settings[name] = value
    return f"{name}: {value}"


@server.tool()
def switch_lights(target: Target, state: Literal["on", "off"]) -> str:
    """Turn lights on or off."""
    return store_setting(f"{find_target('lights', target)} lights", state)


@server.tool()
def switch_fans(target: Target, state: Literal["on", "off"]) -> str:
    """Turn fans on or off."""
    return store_setting(f"{find_target('fans', target)} fans", state)


@server.tool()
def set_brightness(target: Target, percent: Percent) -> str:
    """Set the brightness of lights."""
    return store_setting(f"{find_target('lights', target)} brightness", percent)


@server.tool()
def set_color(target: Target, color: str) -> str:
    """Set the color of lights."""
    return store_setting(f"{find_target('lights', target)} color", color)


@server.tool()
def set_fan_speed(target: Target, percent: Percent) -> str:
    """Set the speed of fans."""
    return store_setting(f"{find_target('fans', target)} fan speed", percent)


@server.tool()
def set_volume(target: Target, percent: Percent) -> str:
    """Set the volume to a level."""
    return store_setting(f"{find_target('players', target)} volume", percent)


@server.tool()
def change_volume(target: Target, direction: Literal["up", "down"], percent: Percent) -> str:
    """Turn the volume up or down by an amount."""
    return store_setting(f"{find_target('players', target)} volume", f"{direction} by {percent}")


@server.tool()
def control_media(target: Target, action: Literal["pause", "resume", "next", "previous"]) -> str:
    """Pause or resume playback, or play the next or previous track."""
    return store_setting(f"{find_target('players', target)} playback", action)


@server.tool()
def get_temperature(target: Target) -> str:
    """Get the current temperature."""
    return f"{find_target('thermostats', target)}: 21 degrees"


@server.tool()
def start_timer(hours: int = 0, minutes: int = 0, seconds: int = 0, name: TimerName = "") -> str:
    """Start a new timer."""
    duration = 3600 * hours + 60 * minutes + seconds
    if not 0 < duration <= 24 * 3600:
        raise ToolError("a timer needs a duration of up to a day")
    return store_setting(f"Timer {name}".strip(), f"{duration} seconds")


@server.tool()
def extend_timer(minutes: int, name: TimerName = "") -> str:
    """Add time to a running timer."""
    return store_setting(f"Timer {name}".strip(), f"{minutes} minutes more")


@server.tool()
def shorten_timer(minutes: int, name: TimerName = "") -> str:
    """Remove time from a running timer."""
    return store_setting(f"Timer {name}".strip(), f"{minutes} minutes less")


@server.tool()
def list_targets() -> dict[str, list[str]]:
    """List the areas and the devices."""
    return {"areas": AREAS, **DEVICES}


@server.tool()
def reset() -> str:
    """Restore the initial settings."""
    settings.clear()
    return "Reset"


if __name__ == "__main__":
    server.run()
