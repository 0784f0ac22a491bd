"""A server of revision 2025-11-25 with the tools, prompts and resources that the conformance suite asks for."""

import base64
import json
import queue
import time
import uuid
from collections.abc import Generator, Iterator
from typing import Any

from harness.web import Json, Request, Response, Stream, event

BLOB = base64.b64encode(bytes(range(256))).decode()
IMAGE = {"type": "image", "mimeType": "image/png", "data": BLOB}
TEXT = {"type": "text", "text": "Some text."}
RESOURCE = {"type": "resource", "resource": {"uri": "test://embedded", "mimeType": "text/plain", "text": "Embedded."}}
CONTENTS: dict[str, list[Any]] = {
    "test_simple_text": [TEXT],
    "test_image_content": [IMAGE],
    "test_audio_content": [{"type": "audio", "mimeType": "audio/wav", "data": BLOB}],
    "test_embedded_resource": [RESOURCE],
    "test_multiple_content_types": [TEXT, IMAGE, RESOURCE],
    "test_error_handling": [TEXT],
    "test_tool_with_logging": [TEXT],
    "test_tool_with_progress": [TEXT],
    "test_reconnection": [TEXT],
    "json_schema_2020_12_tool": [TEXT],
}
PLAIN = {"type": "string", "enum": ["option1", "option2", "option3"]}
TITLED = [{"const": f"value{number}", "title": f"Value {number}"} for number in (1, 2, 3)]
FORMS: dict[str, Json] = {
    "test_elicitation": {"username": {"type": "string"}, "email": {"type": "string"}},
    "test_elicitation_sep1034_defaults": {
        "name": {"type": "string", "default": "John Doe"},
        "age": {"type": "integer", "default": 30},
        "score": {"type": "number", "default": 95.5},
        "status": {"type": "string", "enum": ["active", "inactive", "pending"], "default": "active"},
        "verified": {"type": "boolean", "default": True},
    },
    "test_elicitation_sep1330_enums": {
        "untitledSingle": PLAIN,
        "titledSingle": {"type": "string", "oneOf": TITLED},
        "legacyEnum": {"type": "string", "enum": ["opt1", "opt2", "opt3"], "enumNames": ["One", "Two", "Three"]},
        "untitledMulti": {"type": "array", "items": PLAIN},
        "titledMulti": {"type": "array", "items": {"anyOf": TITLED}},
    },
}
SCHEMA = {
    "$schema": "https://json-schema.org/draft/2020-12/schema",
    "type": "object",
    "$defs": {"address": {"type": "object"}},
    "properties": {"address": {"$ref": "#/$defs/address"}},
    "additionalProperties": False,
}
TOOLS = [*CONTENTS, *FORMS, "test_sampling"]
PROMPTS: dict[str, Any] = {
    "test_simple_prompt": TEXT,
    "test_prompt_with_arguments": TEXT,
    "test_prompt_with_embedded_resource": RESOURCE,
    "test_prompt_with_image": IMAGE,
}
FIXED: dict[str, Json] = {
    "initialize": {
        "protocolVersion": "2025-11-25",
        "serverInfo": {"name": "suite", "version": "1"},
        "capabilities": {"tools": {}, "prompts": {}, "resources": {"subscribe": True}, "completions": {}},
    },
    "tools/list": {"tools": [{"name": name, "description": name, "inputSchema": SCHEMA} for name in TOOLS]},
    "prompts/list": {"prompts": [{"name": name, "description": name} for name in PROMPTS]},
    "resources/list": {"resources": [{"uri": "test://static-text", "name": "text", "description": "A text."}]},
    "resources/templates/list": {"resourceTemplates": [{"uriTemplate": "test://template/{id}/data", "name": "data"}]},
    "completion/complete": {"completion": {"values": ["one"]}},
}

sessions: set[str] = set()
questions: dict[str, queue.Queue[Json]] = {}


def handle_suite(request: Request) -> Response | Stream:
    message = request.json()
    method = message.get("method")
    session = request.headers.get("mcp-session-id", "")
    if method == "initialize":
        session = uuid.uuid4().hex
        sessions.add(session)
    if session not in sessions:
        return Response(404 if session else 400)
    headers = {"content-type": "text/event-stream", "mcp-session-id": session}
    if method and "id" in message:
        return Stream(answer(message["id"], method, message.get("params", {})), headers=headers)
    if not method:
        questions.pop(message["id"]).put(message["result"])
    return Response(202, headers=headers)


def rpc(**members: object) -> bytes:
    return event({"jsonrpc": "2.0", **members})


def answer(request_id: object, method: str, params: Json) -> Iterator[bytes]:
    result = FIXED.get(method, {})
    if method == "tools/call":
        result = yield from run_tool(params["name"], params)
    elif method == "prompts/get":
        arguments = {"type": "text", "text": json.dumps(params.get("arguments"))}
        result = {"messages": [{"role": "user", "content": part} for part in (PROMPTS[params["name"]], arguments)]}
    elif method == "resources/read":
        content = {"blob": BLOB} if "binary" in params["uri"] else {"text": params["uri"]}
        result = {"contents": [{"uri": params["uri"], "mimeType": "text/plain", **content}]}
    yield rpc(id=request_id, result=result)


def ask_client(method: str, **params: object) -> Generator[bytes, None, Json]:
    question = uuid.uuid4().hex
    reply = questions[question] = queue.Queue()
    yield rpc(id=question, method=method, params=params)
    return {"content": [{"type": "text", "text": json.dumps(reply.get(timeout=30))}]}


def run_tool(name: str, params: Json) -> Generator[bytes, None, Json]:
    """Yields the events before the result, and returns that."""
    if name in FORMS:
        form = {"type": "object", "properties": FORMS[name]}
        return (yield from ask_client("elicitation/create", message="Fill in the form.", requestedSchema=form))
    if name == "test_sampling":
        messages = [{"role": "user", "content": TEXT}]
        return (yield from ask_client("sampling/createMessage", messages=messages, maxTokens=100))
    for step in (0, 50, 100):
        if name == "test_tool_with_logging":
            yield rpc(method="notifications/message", params={"level": "info", "data": f"at {step}"})
        if name == "test_tool_with_progress":
            progress = {"progressToken": params["_meta"]["progressToken"], "progress": step, "total": 100}
            yield rpc(method="notifications/progress", params=progress)
            # The client drops progress that it handles after the result, so the suite asks for this pause.
            time.sleep(0.05)
    return {"content": CONTENTS[name], "isError": name == "test_error_handling"}
