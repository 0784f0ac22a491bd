"""The same call in each vendor's SDK. A client yields the reasoning, the answer and the tool's argument in pieces."""

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import anthropic
import openai
from google import genai

SCHEMA: Any = {"type": "object", "properties": {"note": {"type": "string"}}}
Pieces = Iterator[tuple[str, str]]


@dataclass
class Call:
    """`text` is sent as the system prompt, a message, a tool's argument and the tool's result."""

    url: str
    key: str
    route: str
    text: str
    is_stream: bool

    def openai_client(self) -> openai.OpenAI:
        return openai.OpenAI(base_url=f"{self.url}/v1", api_key=self.key, max_retries=0, timeout=60)


def chat(call: Call) -> Pieces:
    function = {"name": "save", "arguments": json.dumps({"note": call.text})}
    messages = [
        {"role": "system", "content": call.text},
        {"role": "user", "content": call.text},
        {"role": "assistant", "tool_calls": [{"id": "call_0", "type": "function", "function": function}]},
        {"role": "tool", "tool_call_id": "call_0", "content": call.text},
    ]
    tools = [{"type": "function", "function": {"name": "save", "parameters": SCHEMA}}]
    request: Any = {"model": call.route, "messages": messages, "tools": tools}
    client = call.openai_client()
    if not call.is_stream:
        message = client.chat.completions.create(**request).choices[0].message
        yield "reasoning", message.reasoning_content
        yield "answer", message.content
        yield "argument", json.loads(message.tool_calls[0].function.arguments)["note"]
        return
    with client.chat.completions.stream(**request) as stream:
        for event in stream:
            if event.type == "chunk":
                yield from (("reasoning", getattr(one.delta, "reasoning_content", "")) for one in event.chunk.choices)
            elif event.type == "content.done":
                yield "answer", event.content
            elif event.type == "tool_calls.function.arguments.done":
                yield "argument", json.loads(event.arguments)["note"]


def responses(call: Call) -> Pieces:
    items = [
        {"role": "user", "content": call.text},
        {"type": "function_call", "call_id": "call_0", "name": "save", "arguments": json.dumps({"note": call.text})},
        {"type": "function_call_output", "call_id": "call_0", "output": call.text},
    ]
    tools = [{"type": "function", "name": "save", "parameters": SCHEMA}]
    request: Any = {"model": call.route, "instructions": call.text, "input": items, "tools": tools}
    client = call.openai_client()
    response: Any
    if call.is_stream:
        with client.responses.stream(**request) as stream:
            answer = ""
            for number, event in enumerate(stream):
                assert event.sequence_number == number, event
                if event.type == "response.reasoning_summary_text.delta":
                    yield "reasoning", event.delta
                elif event.type == "response.output_text.delta":
                    answer += event.delta
            response = stream.get_final_response()
        assert response.output_text == answer, response
    else:
        response = client.responses.create(**request)
        yield "reasoning", response.output[0].summary[0].text
    yield "answer", response.output_text
    yield "argument", json.loads(response.output[-1].arguments)["note"]


def messages(call: Call) -> Pieces:
    use = {"type": "tool_use", "id": "call_0", "name": "save", "input": {"note": call.text}}
    turns = [
        {"role": "user", "content": call.text},
        {"role": "assistant", "content": [use]},
        {"role": "user", "content": [{"type": "tool_result", "tool_use_id": "call_0", "content": call.text}]},
    ]
    tools = [{"name": "save", "input_schema": SCHEMA}]
    request: Any = {"model": call.route, "max_tokens": 4000, "system": call.text, "messages": turns, "tools": tools}
    client = anthropic.Anthropic(base_url=call.url, api_key=call.key, max_retries=0, timeout=60)
    message: Any
    if call.is_stream:
        with client.messages.stream(**request) as stream:
            yield from (("reasoning", event.thinking) for event in stream if event.type == "thinking")
            message = stream.get_final_message()
    else:
        message = client.messages.create(**request)
        yield "reasoning", message.content[0].thinking
    yield "answer", message.content[1].text
    yield "argument", message.content[2].input["note"]


def gemini(call: Call) -> Pieces:
    contents = [
        {"role": "user", "parts": [{"text": call.text}]},
        {"role": "model", "parts": [{"function_call": {"name": "save", "args": {"note": call.text}}}]},
        {"role": "user", "parts": [{"function_response": {"name": "save", "response": {"output": call.text}}}]},
    ]
    tools = [{"function_declarations": [{"name": "save", "parameters": SCHEMA}]}]
    request: Any = {
        "model": call.route,
        "contents": contents,
        "config": {"system_instruction": call.text, "tools": tools},
    }
    client = genai.Client(api_key=call.key, http_options={"base_url": call.url, "timeout": 60_000})
    models = client.models
    for chunk in models.generate_content_stream(**request) if call.is_stream else [models.generate_content(**request)]:
        for part in chunk.parts or []:
            if part.function_call:
                yield "argument", (part.function_call.args or {})["note"]
            else:
                yield "reasoning" if part.thought else "answer", part.text or ""


Client = Callable[[Call], Pieces]
CLIENTS: list[Client] = [chat, responses, messages, gemini]
API_ERRORS = (openai.APIError, anthropic.APIError, genai.errors.APIError)
