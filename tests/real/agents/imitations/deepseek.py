"""DeepSeek's Chat Completions, which reasons by default and demands `reasoning_content` back."""

from typing import Literal

from openai.types.chat.completion_create_params import CompletionCreateParams

from . import chat
from .script import Json
from .sdk_types import SdkTypes
from .service import Refusal, Reply, Request, Service, json_reply, require

THINKING = {"thinking": dict[str, Literal["enabled", "disabled"]]}
TYPES = SdkTypes(
    {
        "CompletionCreateParamsStreaming": THINKING,
        "CompletionCreateParamsNonStreaming": THINKING,
        "ChatCompletionAssistantMessageParam": {"reasoning_content": str | None},
    }
)


class DeepSeek(Service):
    def respond(self, request: Request) -> Reply:
        if request.headers.get("authorization") != f"Bearer {self.credential}":
            raise Refusal("Authentication Fails, Your api key is invalid", 401)
        if request.path not in ("/chat/completions", "/v1/chat/completions"):
            raise Refusal("Not Found", 404)
        body = request.json()
        TYPES.check(body, CompletionCreateParams)
        require(body["model"] == self.model, "Model Not Exist")
        # The real service ignores this field, and so would generate without a cap.
        require("max_completion_tokens" not in body, "unknown field `max_completion_tokens`")
        require(body.get("response_format", {}).get("type") != "json_schema", "This response_format is unavailable")
        require(all(tool["type"] == "function" for tool in body.get("tools", [])), "tools: expected `function`")
        conversation = chat.read(body, max_id_length=256)
        conversation.is_reasoning = body.get("thinking", {}).get("type") != "disabled"
        for message in body["messages"]:
            require(message["role"] != "developer", "messages.role: unknown variant `developer`")
            parts = message["content"] if isinstance(message.get("content"), list) else []
            require(all(part["type"] == "text" for part in parts), "messages.content: expected `text`")
            if conversation.is_reasoning and message.get("tool_calls"):
                conversation.signatures |= self.returned_reasoning(message)
        turn = self.take_turn(conversation)
        hits = turn.usage.cached
        cache = {"prompt_cache_hit_tokens": hits, "prompt_cache_miss_tokens": turn.usage.input - hits}
        return chat.reply(body, turn, chat.usage_of(turn) | cache)

    def returned_reasoning(self, message: Json) -> set[str]:
        """The text stands for a signature. A blank one passes, as clients send when they have none."""
        text = message.get("reasoning_content")
        require(text is not None, "The `reasoning_content` in the thinking mode must be passed back to the API.")
        own = {turn.thought.signature for turn in self.turns if turn.thought and turn.thought.text == text}
        require(own or not str(text).strip(), f"This `reasoning_content` was not generated here: {text!r}")
        return own

    def error_reply(self, refusal: Refusal) -> Reply:
        kind = "service_unavailable_error" if refusal.status >= 500 else "invalid_request_error"
        error = {"message": refusal.message, "type": kind, "param": None, "code": kind}
        return json_reply({"error": error}, refusal.status)
