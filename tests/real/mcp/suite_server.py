"""A server of revision 2025-11-25 with the tools, prompts and resources that the conformance suite asks for."""

import base64
import contextlib
import json
import queue
import time
import uuid
from http.server import BaseHTTPRequestHandler
from typing import Any

Json = dict[str, Any]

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


class SuiteHandler(BaseHTTPRequestHandler):
    def log_message(self, format: str, *args: object) -> None:
        pass

    def do_GET(self) -> None:
        with contextlib.suppress(ConnectionError):
            self.send_error(405)

    do_DELETE = do_GET

    def do_POST(self) -> None:
        message = json.loads(self.rfile.read(int(self.headers["content-length"])))
        method, session = message.get("method"), self.headers["mcp-session-id"]
        if method == "initialize":
            session = uuid.uuid4().hex
            sessions.add(session)
        if session not in sessions:
            self.send_error(404 if session else 400)
            return
        is_request = method and "id" in message
        self.send_response(200 if is_request else 202)
        self.send_header("content-type", "text/event-stream")
        self.send_header("mcp-session-id", session)
        self.end_headers()
        if is_request:
            self.emit(id=message["id"], result=self.answer(method, message.get("params", {})))
        elif not method:
            questions.pop(message["id"]).put(message["result"])

    def emit(self, **members: object) -> None:
        self.wfile.write(f"data: {json.dumps({'jsonrpc': '2.0', **members})}\n\n".encode())

    def ask(self, method: str, **params: object) -> Json:
        question = uuid.uuid4().hex
        answer = questions[question] = queue.Queue()
        self.emit(id=question, method=method, params=params)
        return {"content": [{"type": "text", "text": json.dumps(answer.get(timeout=30))}]}

    def answer(self, method: str, params: Json) -> Json:
        if method == "tools/call":
            return self.run_tool(params["name"], params)
        if method == "prompts/get":
            arguments = {"type": "text", "text": json.dumps(params.get("arguments"))}
            return {"messages": [{"role": "user", "content": part} for part in (PROMPTS[params["name"]], arguments)]}
        if method == "resources/read":
            content = {"blob": BLOB} if "binary" in params["uri"] else {"text": params["uri"]}
            return {"contents": [{"uri": params["uri"], "mimeType": "text/plain", **content}]}
        return FIXED.get(method, {})

    def run_tool(self, name: str, params: Json) -> Json:
        if name in FORMS:
            form = {"type": "object", "properties": FORMS[name]}
            return self.ask("elicitation/create", message="Fill in the form.", requestedSchema=form)
        if name == "test_sampling":
            return self.ask("sampling/createMessage", messages=[{"role": "user", "content": TEXT}], maxTokens=100)
        for step in (0, 50, 100):
            if name == "test_tool_with_logging":
                self.emit(method="notifications/message", params={"level": "info", "data": f"at {step}"})
            if name == "test_tool_with_progress":
                progress = {"progressToken": params["_meta"]["progressToken"], "progress": step, "total": 100}
                self.emit(method="notifications/progress", params=progress)
                # The client drops progress that it handles after the result, so the suite asks for this pause.
                time.sleep(0.05)
        return {"content": CONTENTS[name], "isError": name == "test_error_handling"}
