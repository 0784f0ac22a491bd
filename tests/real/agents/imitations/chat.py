"""The Chat Completions format, for OpenAI, Azure and DeepSeek."""

import json
from collections.abc import Iterator

from .gpt import check_function, check_length, check_name
from .script import Conversation, Json, Tool
from .service import Reply, Turn, json_reply, pieces, require, sse_reply


def read(body: Json, max_id_length: int) -> Conversation:
    """Checks the tools and the pairing of calls with results."""
    tools = body.get("tools")
    require(tools is None or 1 <= len(tools) <= 128, "Invalid 'tools': expected 1 to 128 items.", "tools")
    for name in ("tool_choice", "parallel_tool_calls"):
        require(tools or name not in body, f"'{name}' is only allowed when 'tools' are specified.", name)
    require(body["messages"], "Invalid 'messages': empty array.", "messages", "empty_array")
    conversation = Conversation(prompt=[tools, *body["messages"]])
    for tool in tools or []:
        if tool["type"] == "function":
            check_function(tool["function"])
            conversation.tools.append(Tool(tool["function"]["name"], tool["function"].get("parameters", {})))
    unanswered: list[str] = []
    for index, message in enumerate(body["messages"]):
        place = f"messages[{index}]"
        if message["role"] == "tool":
            require(message["tool_call_id"] in unanswered, "A 'tool' message must respond to 'tool_calls'.", place)
            unanswered.remove(message["tool_call_id"])
            conversation.tool_outputs.append(json.dumps(message["content"]))
            continue
        require(not unanswered, f"These tool_call_ids did not have response messages: {unanswered}", place)
        calls = message.get("tool_calls")
        require(calls != [] and message.get("content") != [], f"Invalid '{place}': empty array.", place)
        require(calls or message.get("content") is not None, "Invalid value for 'content': got null.", place)
        for call in calls or []:
            check_length(call["id"], max_id_length, f"{place}.tool_calls.id")
            check_name(call[call["type"]]["name"])
            unanswered.append(call["id"])
    require(not unanswered, f"These tool_call_ids did not have response messages: {unanswered}", "messages")
    return conversation


def call_id(turn: Turn) -> str:
    return f"call_{turn.id}"


def usage_of(turn: Turn) -> Json:
    usage = turn.usage
    return {
        "prompt_tokens": usage.input,
        "completion_tokens": usage.output,
        "total_tokens": usage.input + usage.output,
        "prompt_tokens_details": {"cached_tokens": usage.cached},
        "completion_tokens_details": {"reasoning_tokens": usage.reasoning},
    }


def reply(body: Json, turn: Turn, usage: Json, preamble: Json | None = None) -> Reply:
    head = {"id": f"chatcmpl-{turn.id}", "created": 1_790_000_000, "model": body["model"]}
    finish = "tool_calls" if turn.call else "stop"
    if not body.get("stream"):
        choice = {"index": 0, "message": message_of(turn), "finish_reason": finish}
        return json_reply({**head, "object": "chat.completion", "choices": [choice], "usage": usage})
    head["object"] = "chat.completion.chunk"
    events: list[Json | str] = [preamble] if preamble else []
    events += [{**head, "choices": [{"index": 0, "delta": delta, "finish_reason": None}]} for delta in deltas(turn)]
    events.append({**head, "choices": [{"index": 0, "delta": {}, "finish_reason": finish}]})
    if (body.get("stream_options") or {}).get("include_usage"):
        events.append({**head, "choices": [], "usage": usage})
    return sse_reply([*events, "[DONE]"])


def message_of(turn: Turn) -> Json:
    message: Json = {"role": "assistant", "content": turn.text or None}
    if turn.thought:
        message["reasoning_content"] = turn.thought.text
    if turn.call:
        function = {"name": turn.call.tool.name, "arguments": turn.call.text}
        message["tool_calls"] = [{"id": call_id(turn), "type": "function", "function": function}]
    return message


def deltas(turn: Turn) -> Iterator[Json]:
    yield {"role": "assistant", "content": ""}
    yield from (
        {"content": None, "reasoning_content": text} for text in pieces(turn.thought.text if turn.thought else "")
    )
    yield from ({"content": text} for text in pieces(turn.text))
    if turn.call:
        function = {"name": turn.call.tool.name, "arguments": ""}
        yield {"tool_calls": [{"index": 0, "id": call_id(turn), "type": "function", "function": function}]}
        yield from ({"tool_calls": [{"index": 0, "function": {"arguments": text}}]} for text in pieces(turn.call.text))
