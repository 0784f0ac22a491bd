"""The columns of the matrix: a model from a provider's page, and the imitation that serves it."""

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


@dataclass(frozen=True)
class Target:
    imitation: type[Service]
    page: str
    model_name: str
    # Where set, every request must go to a path with this ending.
    path_suffix: str = ""
    # The model reasons only in a turn that it began itself, so not after a failover within a tool loop.
    has_thinking_budget: bool = False

    def model(self) -> Json:
        models = pages.mesh_configuration(f"providers/{self.page}")["models"]
        model = next(model for model in models if model["name"] == self.model_name)
        return {"upstream_model": self.model_name, **model}

    def configuration(self, name: str, url: str, credential: str) -> tuple[Json, Json]:
        """The page's provider and model. Only their names, the origins of URLs and the credential are replaced."""
        model = self.model()
        providers = pages.mesh_configuration(f"providers/{self.page}")["providers"]
        provider = next(provider for provider in providers if provider["name"] == model["provider"])
        provider |= {"name": name, "base_url": url + urlsplit(provider.get("base_url", "")).path}
        if self.imitation is Vertex:
            provider["auth"]["token_url"] = url + TOKEN_PATH
        return provider | {"credential": credential}, model | {"name": name, "provider": name}


TARGETS = {
    "openai-chat": Target(OpenAi, "openai.md", "gpt-5-mini", path_suffix="/chat/completions"),
    "openai-responses": Target(OpenAi, "openai.md", "gpt-5.6", path_suffix="/responses"),
    "azure": Target(Azure, "azure.md", "azure-gpt"),
    "anthropic": Target(Anthropic, "anthropic.md", "claude-opus-4-8"),
    "anthropic-budget": Target(Anthropic, "anthropic.md", "claude-sonnet-4-5", has_thinking_budget=True),
    "gemini": Target(Gemini, "gemini.md", "gemini-3.7-flash"),
    "vertex": Target(Vertex, "gemini.md", "vertex-gemini"),
    "bedrock": Target(Bedrock, "bedrock.md", "bedrock-opus"),
    "bedrock-budget": Target(Bedrock, "bedrock.md", "bedrock-sonnet", has_thinking_budget=True),
    "deepseek": Target(DeepSeek, "deepseek.md", "deepseek-v4-pro"),
}
