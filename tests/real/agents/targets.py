"""The columns of the matrix: a model from the guide to providers, and the imitation that serves it."""

from dataclasses import dataclass
from urllib.parse import urlsplit

import pages
from imitations.anthropic import Anthropic
from imitations.bedrock import Bedrock
from imitations.deepseek import DeepSeek
from imitations.gemini import Gemini
from imitations.openai import Azure, OpenAi
from imitations.script import Json
from imitations.service import Service
from imitations.vertex import TOKEN_PATH, Vertex

# Typed, since the checks need a price that they know without the catalogue. The models' limits come from that.
PRICE = {"input": 3, "cached_input": 0.3, "cache_write": 3.75, "output": 15}
# The guide starts from a gateway that has this provider.
QUICK_START_PROVIDER = {"name": "openai", "preset": "openai"}


@dataclass(frozen=True)
class Target:
    imitation: type[Service]
    # The provider's section of the guide.
    heading: str
    model_name: str
    # Where set, every request must go to a path with this ending.
    path_suffix: str = ""
    # The model reasons only in a turn that it began itself, so not after a failover within a tool loop.
    has_thinking_budget: bool = False
    # Turns off the Responses API, as the guide describes.
    is_chat_only: bool = False
    # Where set, the model has its built-in price, which must be this.
    list_price: Json | None = None

    def model(self) -> Json:
        models = pages.mesh_configuration("providers.md", self.heading)["models"]
        of_wildcard = {"name": self.model_name, "provider": models[0]["provider"]}
        model = next((model for model in models if model["name"] == self.model_name), of_wildcard)
        if self.is_chat_only:
            model["apis"] = {"responses": {"enabled": False}}
        return {"upstream_model": self.model_name, **({} if self.list_price else {"price": PRICE}), **model}

    def configuration(self, name: str, url: str, credential: str) -> tuple[Json, Json]:
        """The page's provider and model. Only their names, the origins of URLs and the credential are replaced."""
        model = self.model()
        providers = pages.mesh_configuration("providers.md", self.heading).get("providers", [{**QUICK_START_PROVIDER}])
        provider = next(provider for provider in providers if provider["name"] == model["provider"])
        provider |= {"name": name, "base_url": url + urlsplit(provider.get("base_url", "")).path}
        if self.imitation is Vertex:
            provider["auth"]["token_url"] = url + TOKEN_PATH
        return provider | {"credential": credential}, model | {"name": name, "provider": name}


TARGETS = {
    "openai-chat": Target(OpenAi, "OpenAI", "gpt-5-mini", path_suffix="/chat/completions", is_chat_only=True),
    "openai-responses": Target(OpenAi, "OpenAI", "gpt-5.6", path_suffix="/responses"),
    "azure": Target(Azure, "Azure OpenAI", "azure-gpt"),
    "anthropic": Target(
        Anthropic,
        "Add a provider",
        "claude-opus-4-8",
        list_price={"input": 5, "cached_input": 0.5, "cache_write": 6.25, "output": 25},
    ),
    "anthropic-budget": Target(Anthropic, "Add a provider", "claude-sonnet-4-5", has_thinking_budget=True),
    "gemini": Target(Gemini, "Gemini", "gemini-3.7-flash"),
    "vertex": Target(Vertex, "Vertex AI", "vertex-gemini"),
    "bedrock": Target(Bedrock, "Amazon Bedrock", "bedrock-opus"),
    "bedrock-budget": Target(Bedrock, "Amazon Bedrock", "bedrock-sonnet", has_thinking_budget=True),
    "deepseek": Target(DeepSeek, "DeepSeek", "deepseek-v4-pro"),
    "openai-flagship": Target(
        OpenAi, "OpenAI", "gpt-5.5", list_price={"input": 5, "cached_input": 0.5, "cache_write": 5, "output": 30}
    ),
    "gemini-flagship": Target(
        Gemini,
        "Gemini",
        "gemini-3.1-pro-preview",
        list_price={"input": 2, "cached_input": 0.2, "cache_write": 2, "output": 12},
    ),
}
