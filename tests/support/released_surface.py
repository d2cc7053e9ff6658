"""The commands and HTTP routes of the importable release. Also runs against release 0.2, to write its snapshot."""

import typer

from symphony_fl.cli.main import _app


def list_commands():
    """Return the flags of every command, and the choices of its parameters."""
    return {
        name: " ".join(
            word
            for parameter in command.params
            for word in (
                *(flag for flag in (*parameter.opts, *parameter.secondary_opts) if flag.startswith("-")),
                *getattr(parameter.type, "choices", ()),
            )
        )
        for name, command in typer.main.get_command(_app()).commands.items()
    }


def list_routes(run):
    """Return the method and path of every route of a run's gateway."""
    from symphony_fl.gateways.app import create_app, parts_of

    parts = parts_of(run)
    parts.store.close()
    pending, routes = list(create_app(parts, "http://testserver").routes), set()
    for route in pending:
        pending += getattr(getattr(route, "original_router", route), "routes", ())
        routes |= {f"{method} {route.path}" for method in getattr(route, "methods", None) or ()}
    return sorted(routes)
