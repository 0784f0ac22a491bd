"""Writes a turn in the format of OpenAI's Responses API."""

from collections.abc import Iterator

from .script import Json
from .service import Reply, Turn, json_reply, pieces, sse_reply


def items_of(turn: Turn) -> list[Json]:
    items: list[Json] = []
    if thought := turn.thought:
        summary = [{"type": "summary_text", "text": thought.text}] if thought.text else []
        items.append({"id": f"rs_{turn.id}", "type": "reasoning", "summary": summary})
        items[-1]["encrypted_content"] = thought.signature
    if turn.text:
        content = [{"type": "output_text", "text": turn.text, "annotations": [], "logprobs": []}]
        items.append({"id": f"msg_{turn.id}", "type": "message", "status": "completed", "role": "assistant"})
        items[-1]["content"] = content
    if call := turn.call:
        if call.tool.schema is None:
            item = {"id": f"ctc_{turn.id}", "type": "custom_tool_call", "input": call.text}
        else:
            item = {"id": f"fc_{turn.id}", "type": "function_call", "arguments": call.text}
        item |= {"status": "completed", "call_id": f"call_{turn.id}", "name": call.tool.name}
        items.append(item | ({"namespace": call.tool.namespace} if call.tool.namespace else {}))
    return items


def reply(body: Json, turn: Turn) -> Reply:
    usage = turn.usage
    response: Json = {
        "id": f"resp_{turn.id}",
        "object": "response",
        "created_at": 1_790_000_000,
        "status": "completed",
        "error": None,
        "incomplete_details": None,
        "model": body["model"],
        "output": items_of(turn),
        "parallel_tool_calls": body.get("parallel_tool_calls", True),
        "store": body.get("store", True),
        "tool_choice": body.get("tool_choice", "auto"),
        "tools": body.get("tools", []),
        "usage": {
            "input_tokens": usage.input,
            "input_tokens_details": {"cached_tokens": usage.cached, "cache_write_tokens": 0},
            "output_tokens": usage.output,
            "output_tokens_details": {"reasoning_tokens": usage.reasoning},
            "total_tokens": usage.input + usage.output,
        },
    }
    if not body.get("stream"):
        return json_reply(response)
    started: Json = {**response, "status": "in_progress", "output": [], "usage": None}
    events: list[tuple[str, Json]] = [("created", {"response": started}), ("in_progress", {"response": started})]
    for index, item in enumerate(response["output"]):
        events += [(kind, {"output_index": index, **fields}) for kind, fields in item_events(item)]
    events.append(("completed", {"response": response}))
    return sse_reply(
        {"type": f"response.{kind}", "sequence_number": number, **fields}
        for number, (kind, fields) in enumerate(events)
    )


def item_events(item: Json) -> Iterator[tuple[str, Json]]:
    filled = next(name for name in ("summary", "content", "arguments", "input") if name in item)
    started: Json = {**item, filled: type(item[filled])()}
    started.pop("encrypted_content", None)
    yield "output_item.added", {"item": started | ({"status": "in_progress"} if "status" in item else {})}
    place = {"item_id": item["id"]}
    if filled == "summary":
        for part in item["summary"]:
            yield from part_events(
                "reasoning_summary_part", "reasoning_summary_text", part, place | {"summary_index": 0}
            )
    elif filled == "content":
        yield from part_events("content_part", "output_text", item["content"][0], place | {"content_index": 0})
    else:
        yield from text_events(f"{item['type']}_{filled}", filled, item[filled], place)
    yield "output_item.done", {"item": item}


def part_events(part_kind: str, text_kind: str, part: Json, place: Json) -> Iterator[tuple[str, Json]]:
    yield f"{part_kind}.added", {**place, "part": {**part, "text": ""}}
    yield from text_events(text_kind, "text", part["text"], place | ({"logprobs": []} if "logprobs" in part else {}))
    yield f"{part_kind}.done", {**place, "part": part}


def text_events(kind: str, name: str, text: str, place: Json) -> Iterator[tuple[str, Json]]:
    yield from ((f"{kind}.delta", {**place, "delta": piece}) for piece in pieces(text))
    yield f"{kind}.done", {**place, name: text}
