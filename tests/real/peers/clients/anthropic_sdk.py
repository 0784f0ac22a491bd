"""Checks with Anthropic's Python SDK."""

import anthropic

from check import BASE_URL, KEY, MODEL, TIMEOUT, check, main, need

c = anthropic.Anthropic(base_url=BASE_URL, api_key=KEY, timeout=TIMEOUT, max_retries=0)
ASK = [{"role": "user", "content": "Describe the sea in three sentences."}]
# Sent as extra_body, because version 2 of the SDK has no temperature argument.
GREEDY = {"temperature": 0}
TOOLS = [
    {
        "name": "get_weather",
        "description": "Weather of a city",
        "input_schema": {"type": "object", "properties": {"city": {"type": "string"}}, "required": ["city"]},
    }
]
WEATHER = [{"role": "user", "content": "What is the weather in Paris?"}]


@check
def message() -> object:
    r = c.messages.create(model=MODEL, max_tokens=24, messages=ASK, system="You answer briefly.", extra_body=GREEDY)
    need(r.type == "message" and r.role == "assistant" and r.content[0].text, r)
    need(r.stop_reason in ("end_turn", "max_tokens"), f"stop_reason {r.stop_reason}")
    need(r.usage.output_tokens > 0, f"usage {r.usage}")
    return repr(r.content[0].text[:40])


@check
def stream() -> object:
    with c.messages.stream(model=MODEL, max_tokens=24, messages=ASK, extra_body=GREEDY) as s:
        parts = list(s.text_stream)
        r = s.get_final_message()
    need(len(parts) > 3 and "".join(parts) == r.content[0].text, f"{len(parts)} parts")
    need(r.stop_reason and r.usage.output_tokens > 0, f"{r.stop_reason} {r.usage}")
    return f"{len(parts)} parts, {r.usage.output_tokens} tokens"


@check
def stream_events() -> object:
    kinds = [e.type for e in c.messages.create(model=MODEL, max_tokens=8, messages=ASK, stream=True)]
    need(kinds[0] == "message_start" and kinds[-1] == "message_stop", kinds)
    for k in ("content_block_start", "content_block_delta", "content_block_stop", "message_delta"):
        need(k in kinds, f"no {k} in {kinds}")
    return f"{len(kinds)} events"


@check
def tools() -> object:
    r = c.messages.create(
        model=MODEL, max_tokens=200, messages=WEATHER, tools=TOOLS, tool_choice={"type": "any"}, extra_body=GREEDY
    )
    calls = [b for b in r.content if b.type == "tool_use"]
    need(calls and calls[0].name == "get_weather" and "city" in calls[0].input, r.content)
    need(r.stop_reason == "tool_use", f"stop_reason {r.stop_reason}")
    return calls[0].input


@check
def count_tokens() -> object:
    return c.messages.count_tokens(model=MODEL, messages=ASK).input_tokens


@check
def bad_key() -> object:
    try:
        anthropic.Anthropic(base_url=BASE_URL, api_key="sk-wrong", timeout=TIMEOUT, max_retries=0).messages.create(
            model=MODEL, max_tokens=2, messages=ASK
        )
    except anthropic.AuthenticationError as e:
        return f"401 {e.type if hasattr(e, 'type') else ''}"
    raise AssertionError("a wrong key was accepted")


main("anthropic-python")
