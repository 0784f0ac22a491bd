"""Checks with Google's google-genai SDK. GEMINI_API_VERSION selects the path prefix: v1beta (default) or v1."""

import os

from google import genai
from google.genai import errors, types

from check import BASE_URL, GEMINI_MODEL, KEY, TIMEOUT, check, main, need

OPTIONS = types.HttpOptions(
    base_url=BASE_URL, timeout=int(TIMEOUT * 1000), api_version=os.environ.get("GEMINI_API_VERSION", "v1beta")
)
c = genai.Client(api_key=KEY, http_options=OPTIONS)
SHORT = types.GenerateContentConfig(max_output_tokens=24, temperature=0)


@check
def generate() -> object:
    r = c.models.generate_content(model=GEMINI_MODEL, contents="Describe the sea in three sentences.", config=SHORT)
    need(r.text, "no text")
    need(r.usage_metadata and r.usage_metadata.total_token_count > 0, f"usage {r.usage_metadata}")
    need(r.candidates[0].finish_reason, "no finish reason")
    return f"{r.candidates[0].finish_reason.name} {r.text[:40]!r}"


@check
def stream() -> object:
    parts = list(
        c.models.generate_content_stream(
            model=GEMINI_MODEL, contents="Describe the sea in three sentences.", config=SHORT
        )
    )
    need(len(parts) > 3 and "".join(p.text or "" for p in parts), f"{len(parts)} parts")
    return f"{len(parts)} parts"


@check
def chat_turns() -> object:
    s = c.chats.create(model=GEMINI_MODEL, config=SHORT)
    need(s.send_message("My name is Ann.").text, "no first answer")
    r = s.send_message("What is my name?")
    need(r.text, "no second answer")
    return repr(r.text[:40])


def weather(**parameters: object) -> object:
    t = types.Tool(
        function_declarations=[
            types.FunctionDeclaration(name="get_weather", description="Weather of a city", **parameters)
        ]
    )
    r = c.models.generate_content(
        model=GEMINI_MODEL,
        contents="What is the weather in Paris?",
        config=types.GenerateContentConfig(
            tools=[t],
            max_output_tokens=200,
            temperature=0,
            automatic_function_calling=types.AutomaticFunctionCallingConfig(disable=True),
            tool_config=types.ToolConfig(function_calling_config=types.FunctionCallingConfig(mode="ANY")),
        ),
    )
    need(r.function_calls and r.function_calls[0].name == "get_weather", f"calls {r.function_calls}")
    need("city" in r.function_calls[0].args, f"arguments {r.function_calls[0].args}")
    return r.function_calls[0].args


@check
def tools() -> object:
    return weather(parameters={"type": "OBJECT", "properties": {"city": {"type": "STRING"}}, "required": ["city"]})


@check
def tools_json_schema() -> object:
    """Uses the newer field parametersJsonSchema, which LiteLLM's proxy drops."""
    return weather(
        parameters_json_schema={"type": "object", "properties": {"city": {"type": "string"}}, "required": ["city"]}
    )


@check
def bad_key() -> object:
    other = genai.Client(api_key="wrong", http_options=OPTIONS)
    try:
        other.models.generate_content(model=GEMINI_MODEL, contents="Hi", config=SHORT)
    except errors.ClientError as e:
        need(e.code in (400, 401, 403), f"code {e.code}")
        return e.code
    raise AssertionError("a wrong key was accepted")


main("google-genai-python")
