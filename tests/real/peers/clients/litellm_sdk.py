"""Checks with LiteLLM as a client of the OpenAI and Anthropic APIs."""

import litellm

from check import BASE_URL, EMBED_MODEL, KEY, MODEL, TIMEOUT, check, main, need

litellm.telemetry = False
litellm.suppress_debug_info = True
ASK = [{"role": "user", "content": "Describe the sea in three sentences."}]
OPENAI = {
    "model": "openai/" + MODEL,
    "api_base": BASE_URL + "/v1",
    "api_key": KEY,
    "timeout": TIMEOUT,
    "num_retries": 0,
    "temperature": 0,
}
ANTHROPIC = {
    "model": "anthropic/" + MODEL,
    "api_base": BASE_URL,
    "api_key": KEY,
    "timeout": TIMEOUT,
    "num_retries": 0,
    "temperature": 0,
}


@check
def openai_chat() -> object:
    return repr(litellm.completion(messages=ASK, max_tokens=16, **OPENAI).choices[0].message.content[:40])


@check
def openai_stream() -> object:
    parts = [e.choices[0].delta.content for e in litellm.completion(messages=ASK, max_tokens=16, stream=True, **OPENAI)]
    need(len([p for p in parts if p]) > 3, parts)
    return f"{len(parts)} parts"


@check
def anthropic_chat() -> object:
    return repr(litellm.completion(messages=ASK, max_tokens=16, **ANTHROPIC).choices[0].message.content[:40])


@check
def anthropic_stream() -> object:
    parts = [
        e.choices[0].delta.content for e in litellm.completion(messages=ASK, max_tokens=16, stream=True, **ANTHROPIC)
    ]
    need(len([p for p in parts if p]) > 3, parts)
    return f"{len(parts)} parts"


@check
def embeddings() -> object:
    r = litellm.embedding(
        model="openai/" + EMBED_MODEL,
        api_base=BASE_URL + "/v1",
        api_key=KEY,
        timeout=TIMEOUT,
        input=["one", "two"],
        encoding_format="float",
    )
    need(len(r.data) == 2, r)
    return f"{len(r.data[0]['embedding'])} numbers"


main("litellm-client")
