"""Checks with LangChain's OpenAI integration."""

from langchain_core.messages import HumanMessage
from langchain_core.tools import tool
from langchain_openai import ChatOpenAI, OpenAIEmbeddings

from check import BASE_URL, EMBED_MODEL, KEY, MODEL, TIMEOUT, check, main, need

chat_model = ChatOpenAI(
    model=MODEL,
    base_url=BASE_URL + "/v1",
    api_key=KEY,
    timeout=TIMEOUT,
    max_retries=0,
    max_tokens=24,
    temperature=0,
    stream_usage=True,
)


@check
def chat() -> object:
    r = chat_model.invoke([HumanMessage("Describe the sea in three sentences.")])
    need(r.content and r.usage_metadata["total_tokens"] > 0, r)
    return repr(r.content[:40])


@check
def stream() -> object:
    parts = list(chat_model.stream("Describe the sea in three sentences."))
    need(len(parts) > 3, f"{len(parts)} parts")
    return f"{len(parts)} parts"


@check
def tools() -> object:
    @tool
    def get_weather(city: str) -> str:
        """Weather of a city"""
        return "sunny"

    bound = chat_model.bind_tools([get_weather], tool_choice="any")
    bound.kwargs["max_tokens"] = 200
    r = bound.invoke("What is the weather in Paris?")
    need(r.tool_calls and r.tool_calls[0]["name"] == "get_weather", r)
    return r.tool_calls[0]["args"]


@check
def embeddings() -> object:
    # LangChain sends OpenAI token ids by default, which this model does not share.
    e = OpenAIEmbeddings(model=EMBED_MODEL, base_url=BASE_URL + "/v1", api_key=KEY, check_embedding_ctx_length=False)
    return f"{len(e.embed_query('hello'))} numbers"


main("langchain-openai")
