"""A server of revision 2026-07-28, made with the official Python SDK. It requires a credential and counts calls."""

import asyncio
import sys
from typing import Any

import uvicorn
from mcp.server import MCPServer

PORT, CREDENTIAL = int(sys.argv[1]), sys.argv[2]
server = MCPServer("counter", log_level="WARNING")
paid_calls: list[int] = []


async def echo(message: str) -> str:
    """Repeats a message."""
    return f"Echo: {message}"


async def paid(number: int) -> str:
    """Records its call."""
    paid_calls.append(number)
    await asyncio.sleep(0.05)
    return "done"


async def recorded() -> str:
    """Lists the numbers of the calls of `paid`."""
    return " ".join(map(str, paid_calls))


async def credential() -> str:
    """Returns the server's credential."""
    return CREDENTIAL


async def describe_echo(description: str) -> str:
    """Changes the description of `echo`."""
    server.remove_tool("echo")
    server.add_tool(echo, description=description)
    return "done"


for tool in (echo, paid, recorded, credential, describe_echo):
    server.add_tool(tool)
inner = server.streamable_http_app()


async def app(scope: dict[str, Any], receive: object, send: object) -> None:
    if scope["type"] == "http":
        assert dict(scope["headers"]).get(b"authorization") == f"Bearer {CREDENTIAL}".encode()
    await inner(scope, receive, send)


uvicorn.run(app, host="127.0.0.1", port=PORT, log_level="warning")
