"""A to-do list as an MCP server. Its tasks are model-written, and live in memory."""

from datetime import date
from typing import Annotated, Literal

from mcp.server import MCPServer
from mcp.server.mcpserver.exceptions import ToolError
from pydantic import Field

TITLES = {
    4817: "Pay the rent",
    2093: "Call the dentist",
    7751: "Water the plants",
    3368: "Renew my passport",
    9124: "Clean the garage",
    5630: "Book train tickets",
    1482: "Return library books",
    8205: "Fix the bike",
}

TaskId = Annotated[int, Field(description="The id that find_task returns.")]

server = MCPServer("todo", log_level="CRITICAL")
tasks = dict(TITLES)


def get_title(task_id: int) -> str:
    """Return the title of an open task."""
    if task_id not in tasks:
        raise ToolError(f"no open task has the id {task_id}")
    return tasks[task_id]


@server.tool()
def list_tasks() -> list[str]:
    """List the titles of all open tasks."""
    return list(tasks.values())


@server.tool()
def find_task(title: str) -> dict[str, object]:
    """Find an open task by its title, and return its id."""
    for task_id, known in tasks.items():
        if title.strip() and set(title.casefold().split()) <= set(known.casefold().split()):
            return {"id": task_id, "title": known}
    raise ToolError(f"no open task is called {title!r}")


@server.tool()
def add_task(title: str, due: date) -> str:
    """Add a new task that is due on a day."""
    tasks[max(tasks, default=0) + 1] = title
    return f"Added {title}, due on {due}"


@server.tool()
def complete_task(id: TaskId) -> str:
    """Mark a task as done."""
    title = get_title(id)
    del tasks[id]
    return f"Done: {title}"


@server.tool()
def set_priority(id: TaskId, priority: Literal["low", "high"]) -> str:
    """Change the priority of a task."""
    return f"{get_title(id)} has {priority} priority"


@server.tool()
def reset() -> str:
    """Restore the initial tasks."""
    tasks.clear()
    tasks.update(TITLES)
    return "Reset"


if __name__ == "__main__":
    server.run()
