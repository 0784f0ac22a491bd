"""OpenAI and Azure OpenAI, each with Chat Completions and Responses."""

from typing import ClassVar

from openai.types.chat.completion_create_params import CompletionCreateParams

from . import chat, gpt, responses_input, responses_output
from .script import Json, Script
from .sdk_types import SdkTypes
from .service import Refusal, Reply, Request, Service, json_reply, require

CHAT_TYPES = SdkTypes()


class OpenAi(Service):
    root = "/v1"
    chat_preamble: ClassVar[Json | None] = None

    def __init__(self, model: str, script: Script) -> None:
        super().__init__(model, script)
        self.stored: dict[str, Json] = {}

    def rules(self) -> gpt.Gpt:
        return gpt.MODELS[self.model.removesuffix("-sol")]

    def is_authorized(self, request: Request) -> bool:
        return request.headers.get("authorization") == f"Bearer {self.credential}"

    def respond(self, request: Request) -> Reply:
        if not self.is_authorized(request):
            raise Refusal("Incorrect API key provided.", 401, code="invalid_api_key")
        body = request.json()
        if body.get("model") != self.model:
            raise Refusal(f"The model `{body.get('model')}` does not exist.", 404, code="model_not_found")
        if request.path == f"{self.root}/chat/completions":
            return self.complete_chat(body)
        if request.path == f"{self.root}/responses":
            return self.create_response(body)
        raise Refusal(f"Invalid URL (POST {request.path})", 404)

    def complete_chat(self, body: Json) -> Reply:
        CHAT_TYPES.check(body, CompletionCreateParams)
        require("max_tokens" not in body, "Use 'max_completion_tokens' instead.", "max_tokens", "unsupported_parameter")
        conversation = chat.read(body, max_id_length=40)
        conversation.is_reasoning = gpt.check_options(self.rules(), body, body.get("reasoning_effort"))
        if conversation.tools and conversation.is_reasoning:
            message = "Function tools with reasoning_effort are not supported. Please use /v1/responses instead."
            require(self.rules().chat_takes_tools_with_reasoning, message, "reasoning_effort")
        turn = self.take_turn(conversation, signs=False)
        return chat.reply(body, turn, chat.usage_of(turn), self.chat_preamble)

    def create_response(self, body: Json) -> Reply:
        reasoning = body.get("reasoning") or {}
        conversation = responses_input.read(self, body, self.stored)
        conversation.is_reasoning = gpt.check_options(self.rules(), body, reasoning.get("effort"))
        turn = self.take_turn(conversation, shows_text=bool(reasoning.get("summary")))
        if body.get("store") is not False:
            self.stored |= {item["id"]: item for item in responses_output.items_of(turn)}
        return responses_output.reply(body, turn)

    def error_reply(self, refusal: Refusal) -> Reply:
        kind = "server_error" if refusal.status >= 500 else "invalid_request_error"
        error = {"message": refusal.message, "type": kind, "param": refusal.param, "code": refusal.code}
        return json_reply({"error": error}, refusal.status)


class Azure(OpenAi):
    """A deployment of GPT-5.5, whose name does not reveal the model."""

    root = "/openai/v1"
    chat_preamble: ClassVar[Json | None] = {
        "id": "",
        "object": "",
        "created": 0,
        "model": "",
        "choices": [],
        "prompt_filter_results": [],
    }

    def rules(self) -> gpt.Gpt:
        return gpt.MODELS["gpt-5.5"]

    def is_authorized(self, request: Request) -> bool:
        return request.headers.get("api-key") == self.credential or super().is_authorized(request)
