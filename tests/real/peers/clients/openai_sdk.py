"""Checks with OpenAI's Python SDK."""

import json
import math

import openai

from check import AUDIO, AUDIO_MODEL, BASE_URL, EMBED_MODEL, KEY, MODEL, TIMEOUT, check, main, need

c = openai.OpenAI(base_url=BASE_URL + "/v1", api_key=KEY, timeout=TIMEOUT, max_retries=0)
ASK = [{"role": "user", "content": "Describe the sea in three sentences."}]
TOOLS = [
    {
        "type": "function",
        "function": {
            "name": "get_weather",
            "description": "Weather of a city",
            "parameters": {"type": "object", "properties": {"city": {"type": "string"}}, "required": ["city"]},
        },
    }
]
WEATHER = [{"role": "user", "content": "What is the weather in Paris?"}]


def cosine(a: list[float], b: list[float]) -> float:
    return sum(x * y for x, y in zip(a, b, strict=True)) / (math.hypot(*a) * math.hypot(*b))


@check
def models() -> object:
    ids = [m.id for m in c.models.list()]
    need(MODEL in ids, f"{MODEL} is not among {ids}")
    return f"{len(ids)} models"


@check
def chat() -> object:
    r = c.chat.completions.create(model=MODEL, messages=ASK, max_tokens=24, temperature=0)
    need(r.object == "chat.completion" and r.choices[0].message.role == "assistant", "not a chat completion")
    need(r.choices[0].message.content, "no content")
    need(r.choices[0].finish_reason in ("stop", "length"), f"finish_reason {r.choices[0].finish_reason}")
    need(r.usage.total_tokens == r.usage.prompt_tokens + r.usage.completion_tokens > 0, f"usage {r.usage}")
    return repr(r.choices[0].message.content[:40])


@check
def chat_raw_headers() -> object:
    r = c.chat.completions.with_raw_response.create(model=MODEL, messages=ASK, max_tokens=4)
    need(r.headers["content-type"].startswith("application/json"), r.headers["content-type"])
    return f"request id {r.headers.get('x-request-id')}"


@check
def stream() -> object:
    parts, usage, ends = [], None, []
    with c.chat.completions.create(
        model=MODEL, messages=ASK, max_tokens=24, temperature=0, stream=True, stream_options={"include_usage": True}
    ) as s:
        for e in s:
            if e.usage:
                usage = e.usage
            for x in e.choices:
                parts.append(x.delta.content or "")
                if x.finish_reason:
                    ends.append(x.finish_reason)
    need(len([p for p in parts if p]) > 3, f"{len(parts)} parts")
    need(len(ends) == 1, f"finish reasons {ends}")
    need(usage and usage.completion_tokens > 0, "no usage at the end")
    return f"{len(parts)} parts, {usage.total_tokens} tokens"


@check
def stream_left_early() -> None:
    s = c.chat.completions.create(model=MODEL, messages=ASK, max_tokens=200, stream=True)
    next(iter(s))
    s.close()
    c.chat.completions.create(model=MODEL, messages=ASK, max_tokens=2)


@check
def tools() -> object:
    r = c.chat.completions.create(
        model=MODEL, messages=WEATHER, tools=TOOLS, tool_choice="required", max_tokens=200, temperature=0
    )
    calls = r.choices[0].message.tool_calls
    need(calls and calls[0].function.name == "get_weather", f"tool calls {calls}")
    args = json.loads(calls[0].function.arguments)
    need("city" in args, f"arguments {args}")
    need(r.choices[0].finish_reason == "tool_calls", f"finish_reason {r.choices[0].finish_reason}")
    back = (
        WEATHER
        + [r.choices[0].message.model_dump(exclude_none=True)]
        + [{"role": "tool", "tool_call_id": x.id, "content": "sunny, 21 degrees"} for x in calls]
    )
    r = c.chat.completions.create(model=MODEL, messages=back, max_tokens=40, temperature=0)
    need(r.choices[0].message.content, "no answer after the tool's result")
    return f"{args} -> {r.choices[0].message.content[:40]!r}"


@check
def tools_stream() -> object:
    name, args = "", {}
    for e in c.chat.completions.create(
        model=MODEL, messages=WEATHER, tools=TOOLS, tool_choice="required", max_tokens=200, temperature=0, stream=True
    ):
        for x in e.choices:
            for t in x.delta.tool_calls or []:
                if t.function.name and t.index == 0:
                    name += t.function.name
                args[t.index] = args.get(t.index, "") + (t.function.arguments or "")
    need(name == "get_weather", f"name {name!r}")
    return json.loads(args[0])


@check
def json_schema() -> object:
    schema = {
        "type": "object",
        "properties": {"name": {"type": "string", "maxLength": 20}, "age": {"type": "integer"}},
        "required": ["name", "age"],
        "additionalProperties": False,
    }
    r = c.chat.completions.create(
        model=MODEL,
        messages=[{"role": "user", "content": "Invent a person."}],
        max_tokens=80,
        temperature=0,
        response_format={"type": "json_schema", "json_schema": {"name": "person", "schema": schema, "strict": True}},
    )
    got = json.loads(r.choices[0].message.content)
    need(set(got) == {"name", "age"} and isinstance(got["age"], int), got)
    return got


@check
def responses() -> object:
    r = c.responses.create(model=MODEL, input="Say hello.", max_output_tokens=16)
    need(r.output_text and r.status in ("completed", "incomplete"), r.status)
    return repr(r.output_text[:40])


@check
def embeddings() -> object:
    r = c.embeddings.create(
        model=EMBED_MODEL, input=["A cat sits on a mat", "A kitten rests on a rug", "Quarterly revenue grew"]
    )
    v = [d.embedding for d in r.data]
    need([d.index for d in r.data] == [0, 1, 2], "order")
    near, far = cosine(v[0], v[1]), cosine(v[0], v[2])
    need(near > far + 0.2, f"near {near:.2f}, far {far:.2f}")
    return f"{len(v[0])} numbers, near {near:.2f}, far {far:.2f}"


@check
def audio() -> object:
    with open(AUDIO, "rb") as f:
        text = c.audio.transcriptions.create(model=AUDIO_MODEL, file=f).text
    need("two three four" in text, f"heard {text!r}")
    return repr(text)


@check
def audio_stream() -> object:
    with open(AUDIO, "rb") as f:
        kinds = [e.type for e in c.audio.transcriptions.create(model=AUDIO_MODEL, file=f, stream=True)]
    need(kinds[-1] == "transcript.text.done" and kinds.count("transcript.text.delta") > 2, kinds)
    return f"{len(kinds)} events"


@check
def bad_key() -> object:
    try:
        openai.OpenAI(
            base_url=BASE_URL + "/v1", api_key="sk-wrong", timeout=TIMEOUT, max_retries=0
        ).chat.completions.create(model=MODEL, messages=ASK, max_tokens=2)
    except openai.AuthenticationError as e:
        return f"401 {e.type or ''}"
    raise AssertionError("a wrong key was accepted")


@check
def bad_request() -> object:
    try:
        c.post("/chat/completions", body={"model": MODEL}, cast_to=object)
    except openai.APIStatusError as e:
        need(400 <= e.status_code < 500, f"status {e.status_code}")
        return f"{e.status_code} {e.type or ''}"
    raise AssertionError("a request without messages was accepted")


main("openai-python")
