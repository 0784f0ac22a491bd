"""A server with the features of whichever Python SDK runs it. Usage: feature_server.py PORT."""

import importlib
import importlib.metadata
import sys
from typing import Annotated, Any

import uvicorn
from pydantic import create_model

IS_OLD = importlib.metadata.version("mcp").startswith("1.")
sdk = importlib.import_module("mcp.server.fastmcp" if IS_OLD else "mcp.server.mcpserver")
server = (sdk.FastMCP if IS_OLD else sdk.MCPServer)("features", instructions="Add first.", log_level="CRITICAL")
Context: Any = sdk.Context
Person: Any = create_model("Person", name=(str, ...))


async def add(a: int, b: int, context: Context) -> int:
    if not IS_OLD:
        await context.report_progress(1, 2)
    elif (token := getattr(context.request_context.meta, "progressToken", None)) is not None:
        # This SDK's `report_progress` uses the session's event stream, where the result can overtake it.
        await context.session.send_progress_notification(token, 1, 2, related_request_id=context.request_id)
    await context.warning("adding")
    return a + b


async def fail() -> str:
    raise ValueError("It failed.")


async def ask(context: Context) -> str:
    return str(await context.elicit("Who?", Person))


async def announce(context: Context) -> str:
    await context.session.send_tool_list_changed()
    if not IS_OLD:
        await context.notify_tools_changed()
        await context.notify_resource_updated("note://one")
    return "done"


def greeting(city: str) -> str:
    return f"Hello, {city}."


def question() -> object:
    return sdk.Elicit("Who?", Person)


for tool in (add, fail, ask, announce):
    server.add_tool(tool)
server.prompt()(greeting)
server.resource("greeting://{city}")(greeting)
server.resource("note://one", name="note")(lambda: "A note.")
server.resource("https://notes.test/two", name="page")(lambda: b"\x00\x01")
if not IS_OLD:

    async def resolve(person: Annotated[Person, sdk.Resolve(question)]) -> str:
        return str(person)

    server.add_tool(resolve)

uvicorn.run(server.streamable_http_app(), host="127.0.0.1", port=int(sys.argv[1]), log_level="critical")
