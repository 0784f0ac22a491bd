"""Validates a request of OpenAI's Responses API."""

import json
from typing import Literal

from openai.types.responses.response_create_params import ResponseCreateParams

from .gpt import check_function, check_length, check_name
from .script import Conversation, Json, Tool
from .sdk_types import SdkTypes
from .service import Refusal, Service, require

# What Codex CLI or the Vercel AI SDK sends to OpenAI, beyond the SDK's types.
TYPES = SdkTypes(
    {
        "ResponseCreateParamsStreaming": {"client_metadata": dict[str, str]},
        "Message": {"id": str},
        "FunctionToolParam": {"strict": bool | None},
        "ResponseReasoningItemParam": {"id": str, "content": list[object] | None},
        "ResponseOutputMessageParam": {"id": str, "status": str, "type": Literal["message"]},
        "ResponseCustomToolCallParam": {"status": str},
        "ResponseOutputTextParam": {"annotations": list[object]},
    }
)
ID_PREFIXES = {"message": "msg", "reasoning": "rs", "function_call": "fc", "custom_tool_call": "ctc"}


def read(service: Service, body: Json, stored: dict[str, Json]) -> Conversation:
    """`stored` has the output items of the responses that were created with `store` on."""
    TYPES.check(body, ResponseCreateParams)
    require((body.get("max_output_tokens") or 16) >= 16, "Invalid 'max_output_tokens': below 16.", "max_output_tokens")
    if body.get("previous_response_id"):
        raise Refusal("Previous response not found.", param="previous_response_id", code="previous_response_not_found")
    given = body.get("input", [])
    given = [{"role": "user", "content": given}] if isinstance(given, str) else given
    items = [resolved(item, stored) for item in given]
    conversation = Conversation(prompt=[body.get("tools"), body.get("instructions"), *items])
    conversation.tools = tools_of(body.get("tools", []))
    unanswered: list[str] = []
    for index, item in enumerate(items):
        kind, place = item.get("type", "message"), f"input[{index}]"
        if item_id := item.get("id"):
            check_length(item_id, 64, f"{place}.id")
            prefix = ID_PREFIXES.get(kind, "")
            require(item_id.startswith(prefix), f"Invalid '{place}.id': expected an ID that begins with '{prefix}'.")
            require(all(other.get("id") != item_id for other in items[:index]), f"Duplicate item with id {item_id}.")
        if kind == "message":
            check_message(item, place)
        elif kind == "additional_tools":
            conversation.tools += tools_of(item["tools"])
        elif kind == "reasoning":
            conversation.signatures.add(signature_of(service, item, stored))
            require(items[index + 1 :], "A 'reasoning' item was provided without its required following item.")
        elif kind in ("function_call", "custom_tool_call"):
            check_name(item["name"])
            check_length(item["call_id"], 64, f"{place}.call_id")
            check_has_reasoning(service, item, conversation.signatures)
            unanswered.append(item["call_id"])
        elif kind in ("function_call_output", "custom_tool_call_output"):
            require(item["call_id"] in unanswered, f"No tool call found for output with call_id {item['call_id']}.")
            unanswered.remove(item["call_id"])
            conversation.tool_outputs.append(json.dumps(item["output"]))
    require(not unanswered, f"No tool output found for function call {unanswered}.", "input")
    return conversation


def resolved(item: Json, stored: dict[str, Json]) -> Json:
    is_reference = item.get("type") == "item_reference" or set(item) == {"id"}
    return stored_item(item["id"], stored) if is_reference else item


def stored_item(item_id: str | None, stored: dict[str, Json]) -> Json:
    if item_id not in stored:
        raise Refusal(f"Item with id '{item_id}' not found. Items are not persisted when `store` is false.", 404)
    return stored[item_id]


def tools_of(tools: list[Json], namespace: str | None = None) -> list[Tool]:
    found = []
    for tool in tools:
        if tool["type"] == "namespace":
            found += tools_of(tool["tools"], tool["name"])
        elif tool["type"] == "custom":
            found.append(Tool(tool["name"], None, namespace))
        elif tool["type"] == "function":
            check_function(tool)
            found.append(Tool(tool["name"], tool.get("parameters") or {}, namespace))
    return found


def check_message(message: Json, place: str) -> None:
    for part in [] if isinstance(message["content"], str) else message["content"]:
        is_output = part["type"] in ("output_text", "refusal")
        require(is_output == (message["role"] == "assistant"), f"Invalid value: '{part['type']}'.", f"{place}.content")


def signature_of(service: Service, item: Json, stored: dict[str, Json]) -> str:
    require(not item.get("content"), "Invalid 'content': array too long. Expected maximum length 0.")
    signature: str = item.get("encrypted_content") or stored_item(item.get("id"), stored)["encrypted_content"]
    issued = [turn for turn in service.turns if turn.thought and turn.thought.signature == signature]
    is_valid = issued and item.get("id") in (None, f"rs_{issued[0].id}")
    require(is_valid, "The encrypted content could not be verified.", code="invalid_encrypted_content")
    return signature


def check_has_reasoning(service: Service, call: Json, signatures: set[str]) -> None:
    for turn in service.turns:
        if turn.thought and (call.get("id") or "").endswith(turn.id):
            message = f"Item '{call['id']}' was provided without its required 'reasoning' item: 'rs_{turn.id}'."
            require(turn.thought.signature in signatures, message, "input")
