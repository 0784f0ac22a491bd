"""Requests, responses and streams of each API that hold one given type. The content of that type has MARK in it."""

import json
from typing import Any

from harness.web import Json

CHAT, RESPONSES, MESSAGES, GEMINI = APIS = ("Chat Completions", "Responses", "Messages", "Gemini")
MARK = "MARK"
PNG, PDF = f"iVBORw0KGgoA{MARK}", f"JVBERi0xLjQK{MARK}"
SCHEMA = {"type": "object", "properties": {}}
ARGUMENTS = json.dumps({"a": MARK})
FUNCTION = {"name": "f", "arguments": ARGUMENTS}

# The fields of a tool, by the start of its type. The first match applies.
TOOLS: dict[str, dict[str, Any]] = {
    CHAT: {"function": {"function": {"name": "f", "parameters": SCHEMA}}, "custom": {"custom": {"name": "f"}}},
    RESPONSES: {
        "function": {"name": "f", "parameters": SCHEMA},
        "custom": {"name": "f"},
        "namespace": {"name": "n", "tools": [{"type": "function", "name": "f", "parameters": SCHEMA}]},
        "code_interpreter": {"container": {"type": "auto"}},
    },
    MESSAGES: {
        "custom": {"name": "f", "input_schema": SCHEMA},
        "computer_2": {"name": "computer", "display_width_px": 800, "display_height_px": 600},
        "": {"name": "f", "max_uses": 2},
    },
    GEMINI: {"functionDeclarations": [{"name": "f"}]},
}

# The same for content blocks, items and parts.
BLOCKS: dict[str, dict[str, Any]] = {
    CHAT: {
        "file": {"filename": "a.pdf", "file_data": f"data:application/pdf;base64,{PDF}"},
        "image_url": {"url": f"data:image/png;base64,{PNG}"},
        "input_audio": {"data": MARK, "format": "mp3"},
        "annotations": [{"type": "url_citation", "url_citation": {"title": MARK}}],
        "audio": {"id": "a", "data": MARK, "transcript": MARK},
        "function_call": FUNCTION,
        "tool_calls": [{"index": 0, "id": "c", "type": "function", "function": FUNCTION}],
        "": MARK,
    },
    RESPONSES: {
        "message": {"role": "assistant", "content": [{"type": "output_text", "text": MARK}]},
        "input_file": {"filename": "a.pdf", "file_data": f"data:application/pdf;base64,{PDF}"},
        "input_image": {"image_url": f"data:image/png;base64,{PNG}"},
        "input_audio": {"input_audio": {"data": MARK, "format": "mp3"}},
        "input_text": {"text": MARK},
        "output_text": {"text": MARK},
        "refusal": {"refusal": MARK},
        "reasoning_text": {"text": MARK},
        "reasoning_deadline": {},
        "reasoning": {"summary": [{"type": "summary_text", "text": MARK}]},
        "compaction": {"encrypted_content": MARK},
        "configuration_update": {"reasoning": {"effort": "low"}},
        "item_reference": {"id": "msg_1"},
        "additional_tools": {"role": "developer", "tools": [{"type": "function", "name": MARK}]},
        "tool_search_output": {"call_id": "c", "execution": "client", "tools": [{"type": "function", "name": MARK}]},
        "tool_search_call": {"call_id": "c", "execution": "client", "arguments": {"query": MARK}},
        "": {
            "call_id": "c",
            **FUNCTION,
            "input": ARGUMENTS,
            "output": MARK,
            "action": {"a": MARK},
            "operation": {"a": MARK},
        },
    },
    MESSAGES: {
        "text_editor": {"tool_use_id": "c", "content": MARK},
        "text": {"text": MARK},
        "image": {"source": {"type": "base64", "media_type": "image/png", "data": PNG}},
        "document": {"source": {"type": "base64", "media_type": "application/pdf", "data": PDF}},
        "thinking": {"thinking": MARK, "signature": "c2ln"},
        "redacted_thinking": {"data": MARK},
        "search_result": {"source": "s", "title": "t", "content": [{"type": "text", "text": MARK}]},
        "tool_addition": {"tool": {"type": "tool_definition", "definition": {"name": MARK, "input_schema": SCHEMA}}},
        "tool_removal": {"tool": {"type": "tool_reference", "name": "g"}},
        "container_upload": {},
        "fallback": {"to": {"model": MARK}},
        "mcp_tool_listing": {"tools": [{"name": MARK}]},
        "": {"id": "c", "name": "f", "input": {"a": MARK}, "tool_use_id": "c", "content": MARK},
    },
    GEMINI: {
        "text": MARK,
        "thoughtSignature": MARK,
        "thought": True,
        "inlineData": {"mimeType": "image/png", "data": PNG},
        "fileData": {"mimeType": "image/png", "fileUri": f"https://example.com/{MARK}.png"},
        "functionCall": {"name": "f", "args": {"a": MARK}},
        "functionResponse": {"name": "f", "response": {"a": MARK}},
        "executableCode": {"language": "PYTHON", "code": MARK},
        "codeExecutionResult": {"outcome": "OUTCOME_OK", "output": MARK},
        "logprobsResult": {"chosenCandidates": [{"token": MARK, "logProbability": -1}]},
        "": {"a": MARK},
    },
}

USAGE: dict[str, Json] = {
    CHAT: {"prompt_tokens": 100, "completion_tokens": 50},
    RESPONSES: {"input_tokens": 100, "output_tokens": 50, "input_tokens_details": {"cache_write_tokens": 20}},
    MESSAGES: {
        "input_tokens": 100,
        "output_tokens": 50,
        "cache_creation_input_tokens": 20,
        "iterations": [{"type": "compaction", "input_tokens": 9}],
    },
    GEMINI: {
        "promptTokenCount": 100,
        "candidatesTokenCount": 50,
        **{
            f"{part}TokensDetails": [{"modality": "AUDIO", "tokenCount": count}]
            for part, count in (("prompt", 30), ("cache", 9), ("candidates", 9), ("toolUsePrompt", 9))
        },
    },
}
# The usage fields for which 7 is no telling value.
USAGE_VALUES = {
    **dict.fromkeys(("total_tokens", "totalTokenCount"), 200),
    **dict.fromkeys(("service_tier", "serviceTier"), "priority"),
    **dict.fromkeys(("inference_geo", "model", "reason", "remove_to_redeem"), "a"),
    "trafficType": "ON_DEMAND_PRIORITY",
    "speed": "fast",
    "modality": "TEXT",
    "type": "message",
}


def sample(table: dict[str, Json], api: str, name: str) -> Json:
    value: Any = next((value for start, value in table[api].items() if name.startswith(start)), {})
    if api == GEMINI:
        describes_text = table is BLOCKS and (name.endswith("Metadata") or name.startswith(("thought", "media")))
        return {name: value} | ({"text": MARK if name == "thought" else "a"} if describes_text else {})
    return {"type": name, **({name: value} if api == CHAT and table is BLOCKS else value)}


def item(name: str) -> Json:
    """An item of the Responses API that is, or holds, the type `name`."""
    block = sample(BLOCKS, RESPONSES, name)
    if name == "reasoning_text":
        return {"type": "reasoning", "summary": [], "content": [block]}
    if name.startswith(("input_", "output_", "refusal")):
        return {"type": "message", "role": "user" if name.startswith("input_") else "assistant", "content": [block]}
    return block


def request(api: str, kind: str = "", name: str = "") -> Json:
    """A conversation of three turns, with a `tool` or an `input` of the type `name`."""
    tools = [sample(TOOLS, api, name)] if kind == "tool" else []
    tools += [{"name": "g", "input_schema": SCHEMA}] if name == "tool_removal" else []
    text = {"text": "a"} if api == GEMINI else {"type": "text", "text": "a"}
    parts = "parts" if api == GEMINI else "content"
    roles = ("user", "model" if api == GEMINI else "assistant", "user")
    turns: list[Json] = [{"role": role, parts: "a" if api == RESPONSES else [text]} for role in roles]
    if kind == "input" and api == RESPONSES:
        turns[2:2] = [*([item(name.removesuffix("_output"))] if name.endswith("_call_output") else []), item(name)]
    elif kind == "input" and name in ("tool_addition", "tool_removal"):
        turns.append({"role": "system", parts: [sample(BLOCKS, api, name)]})
    elif kind == "input":
        block, call = (
            sample(BLOCKS, api, name),
            {"tool_result": "tool_use", "functionResponse": "functionCall"}.get(name),
        )
        of_user = call or name.startswith(("file", "image", "input", "inline", "document", "search", "container"))
        turns[1][parts] += [sample(BLOCKS, api, call)] if call else []
        turn = turns[2 if of_user else 1]
        turn[parts] = [block] if block.get("text") == "a" else [block, text]
    field = {RESPONSES: "input", GEMINI: "contents"}.get(api, "messages")
    more: dict[str, Json] = {MESSAGES: {"max_tokens": 99}, RESPONSES: {"store": False}}
    return {field: turns, **more.get(api, {}), **({"tools": tools} if tools else {})}


def usage(api: str, path: str) -> Json:
    """A usage report in which the field at `path` has changed."""
    report: Json = json.loads(json.dumps(USAGE[api]))
    *parents, leaf = path.split(".")
    place = report
    for parent in parents:
        inner = place.setdefault(parent, {})
        place = inner[0] if isinstance(inner, list) else inner
    place[leaf] = USAGE_VALUES.get(leaf, 7)
    return report


def response(api: str, kind: str = "", name: str = "") -> Json:
    """A response with an `output`, a `stop` reason or a `usage` field of that name."""
    used = usage(api, name) if kind == "usage" else USAGE[api]
    stop = name if kind == "stop" else None
    blocks = [sample(BLOCKS, api, name)] if kind == "output" else []
    if api == CHAT:
        message = {"role": "assistant", "content": "a", **({name: blocks[0][name]} if blocks else {})}
        return {"choices": [{"index": 0, "message": message, "finish_reason": stop or "stop"}], "usage": used}
    if api == MESSAGES:
        return {
            "type": "message",
            "content": [*blocks, {"type": "text", "text": "a"}],
            "stop_reason": stop or "end_turn",
            "usage": used,
        }
    if api == GEMINI:
        return {
            "candidates": [
                {"index": 0, "content": {"parts": [*blocks, {"text": "a"}]}, "finishReason": stop or "STOP"}
            ],
            "usageMetadata": used,
        }
    is_status = stop in (None, "cancelled", "completed", "failed", "in_progress", "incomplete", "queued")
    end: Json = (
        {"status": stop or "completed"}
        if is_status
        else {"status": "incomplete", "incomplete_details": {"reason": stop}}
    )
    output = [*(item(name) for _ in blocks), {"type": "message", "content": [{"type": "output_text", "text": "a"}]}]
    return {"output": output, "usage": used, **end}


# The events and fields that give a response its structure, and so have no content to mark.
STRUCTURE = {
    *("role", "index", "finishReason", "response.completed", "response.incomplete"),
    *(
        "message_start",
        "message_delta",
        "message_stop",
        "content_block_start",
        "content_block_delta",
        "content_block_stop",
    ),
}


def stream(api: str, name: str) -> list[Json]:
    """The events of a stream that has the event, or the field of an event, `name`."""
    whole = response(api)
    if api == CHAT:
        delta = {"content": "a", name: "assistant" if name == "role" else sample(BLOCKS, api, name)[name]}
        return [{"choices": [{"index": 0, "delta": delta, "finish_reason": "stop"}]}]
    if api == GEMINI:
        if name not in STRUCTURE:
            whole["candidates"][0][name] = (
                {"parts": [{"text": MARK}]} if name == "content" else sample(BLOCKS, api, name)[name]
            )
        return [whole]
    return messages_stream(name) if api == MESSAGES else responses_stream(name, whole)


def messages_stream(name: str) -> list[Json]:
    deltas: dict[str, tuple[str, Json]] = {
        "thinking_delta": ("thinking", {"thinking": MARK}),
        "signature_delta": ("thinking", {"signature": MARK}),
        "input_json_delta": ("tool_use", {"partial_json": ARGUMENTS}),
        "compaction_delta": ("compaction", {"content": MARK}),
        "citations_delta": ("text", {"citation": {"cited_text": MARK}}),
    }
    block, delta = deltas.get(name, ("text", {"text": MARK}))
    return [
        {"type": "message_start", "message": {"content": [], "usage": USAGE[MESSAGES]}},
        {"type": "content_block_start", "index": 0, "content_block": {"type": block, "id": "c", "name": "f"}},
        {
            "type": "content_block_delta",
            "index": 0,
            "delta": {"type": "text_delta" if name in STRUCTURE else name, **delta},
        },
        {"type": "content_block_stop", "index": 0},
        {"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": {"output_tokens": 50}},
        {"type": "message_stop"},
    ]


def responses_stream(name: str, whole: Json) -> list[Json]:
    call = {"type": "function_call", "call_id": "c", "name": "f"}
    first = {"type": "response.output_item.added", "output_index": 0, "item": call}
    if name in ("response.completed", "response.incomplete", "response.failed"):
        return [first, {"type": name, "response": whole | {"status": name.split(".")[1]}}]
    event: Json = {"type": name, "output_index": 0, "delta" if name.endswith(".delta") else "arguments": ARGUMENTS}
    if name.startswith("response.output_item"):
        event = {"type": name, "output_index": 1, "item": call | {"call_id": "d", "name": MARK}}
    return [first, event, {"type": "response.completed", "response": whole}]
