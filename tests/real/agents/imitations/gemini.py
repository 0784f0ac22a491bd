"""The Gemini API with a Gemini 3 model, which always reasons and signs its function calls."""

import base64
import json
import re
from enum import Enum

from google.genai import types
from pydantic import BaseModel

from .script import Conversation, Json, Tool
from .service import Refusal, Reply, Request, Service, Turn, json_reply, pieces, require, sse_reply

FIELDS: dict[str, type[BaseModel]] = {
    "contents": types.Content,
    "systemInstruction": types.Content,
    "tools": types.Tool,
    "toolConfig": types.ToolConfig,
    "safetySettings": types.SafetySetting,
    "generationConfig": types.GenerationConfig,
}
# Google documents these as the signature of a call that another model made.
PLACEHOLDERS = ["skip_thought_signature_validator", "context_engineering_is_the_way_to_go"]
PLACEHOLDERS += [base64.b64encode(text.encode()).decode() for text in PLACEHOLDERS]
PART_DATA = {"text", "inlineData", "fileData", "functionCall", "functionResponse"}
STATUSES = {401: "UNAUTHENTICATED", 404: "NOT_FOUND", 503: "UNAVAILABLE"}


class Gemini(Service):
    root = "/v1beta"
    overloaded = Refusal("The model is overloaded. Please try again later.", 503)

    def authorize(self, request: Request) -> None:
        require(request.headers.get("x-goog-api-key") == self.credential, "API key not valid.")

    def respond(self, request: Request) -> Reply:
        self.authorize(request)
        resource, _, method = request.target.rpartition(":")
        if resource != f"{self.root}/models/{self.model}":
            raise Refusal(f"{resource} is not found.", 404)
        require(method in ("generateContent", "streamGenerateContent?alt=sse"), f"Unknown method {method}.")
        body = request.json()
        check_types(body)
        options = body.get("generationConfig", {})
        check_options(options)
        conversation = Conversation(tools=tools_of(body.get("tools", [])))
        conversation.prompt = [body.get("systemInstruction"), body.get("tools"), *body["contents"]]
        read_calls(body["contents"], conversation)
        conversation.signatures = self.signatures_of(body["contents"])
        turn = self.take_turn(conversation, shows_text=bool(options.get("thinkingConfig", {}).get("includeThoughts")))
        if method == "generateContent":
            return json_reply(self.response_of(turn, parts_of(turn, is_stream=False), is_last=True))
        parts = parts_of(turn, is_stream=True)
        return sse_reply(self.response_of(turn, [part], is_last=part is parts[-1]) for part in parts)

    def signatures_of(self, contents: list[Json]) -> set[str]:
        """Every signature must be this service's, and each step of the current turn needs one on its first call."""
        signatures = set()
        prompts = [
            index
            for index, content in enumerate(contents)
            if content.get("role") != "model" and not any("functionResponse" in part for part in content["parts"])
        ]
        for index, content in enumerate(contents):
            for signature in (part["thoughtSignature"] for part in content["parts"] if "thoughtSignature" in part):
                standard = signature.replace("-", "+").replace("_", "/")
                require(signature in PLACEHOLDERS or self.thought_signed(standard), "Corrupted thought signature.")
                signatures.add(standard)
            calls = [part for part in content["parts"] if "functionCall" in part]
            if calls and index > max(prompts, default=0):
                require("thoughtSignature" in calls[0], f"Function call at {index} is missing a thought_signature.")
        return signatures

    def response_of(self, turn: Turn, parts: list[Json], *, is_last: bool) -> Json:
        usage = turn.usage
        candidate: Json = {"content": {"role": "model", "parts": parts}, "index": 0}
        counts = {"promptTokenCount": usage.input, "totalTokenCount": usage.input}
        if is_last:
            candidate["finishReason"] = "STOP"
            counts |= {
                "cachedContentTokenCount": usage.cached,
                "candidatesTokenCount": usage.output - usage.reasoning,
                "thoughtsTokenCount": usage.reasoning,
                "totalTokenCount": usage.input + usage.output,
            }
        return {"candidates": [candidate], "usageMetadata": counts, "modelVersion": self.model, "responseId": turn.id}

    def error_reply(self, refusal: Refusal) -> Reply:
        status = STATUSES.get(refusal.status, "INVALID_ARGUMENT")
        return json_reply(
            {"error": {"code": refusal.status, "message": refusal.message, "status": status}}, refusal.status
        )


def check_types(body: Json) -> None:
    require(body.get("contents"), "contents is not specified")
    for name, value in body.items():
        require(name in FIELDS, f'Invalid JSON payload received. Unknown name "{name}": Cannot find field.')
        for item in value if isinstance(value, list) else [value]:
            try:
                check_enumerations(FIELDS[name].model_validate_json(json.dumps(item)).model_dump())
            except ValueError as error:
                raise Refusal(f"Invalid JSON payload received at '{name}': {error}") from error


def check_enumerations(value: object) -> None:
    """The SDK only warns of an unknown value."""
    if isinstance(value, Enum):
        require(value.name in type(value).__members__, f"{value.name} is not a valid {type(value).__name__}.")
    elif isinstance(value, dict | list):
        for inner in value.values() if isinstance(value, dict) else value:
            check_enumerations(inner)


def check_options(options: Json) -> None:
    thinking = options.get("thinkingConfig", {})
    require(not {"thinkingLevel", "thinkingBudget"} <= set(thinking), "Set only one of thinking budget and level.")
    level = thinking.get("thinkingLevel", "HIGH").upper()
    require(level in ("LOW", "MEDIUM", "HIGH"), f"Thinking level {level} is not supported for this model.")
    require(thinking.get("thinkingBudget") != 0, "Budget 0 is invalid. This model only works in thinking mode.")
    require(1 <= options.get("maxOutputTokens", 1) <= 65_536, "maxOutputTokens must be from 1 to 65536.")
    require(len(options.get("stopSequences", [])) <= 5, "The number of stop_sequences must not exceed 5.")


def tools_of(tools: list[Json]) -> list[Tool]:
    functions = [function for tool in tools for function in tool.get("functionDeclarations", [])]
    names = [function["name"] for function in functions]
    require(len(set(names)) == len(names), "Duplicate function declaration found.")
    for function in functions:
        require(re.fullmatch(r"[a-zA-Z_][\w.:-]{0,127}", function["name"], re.ASCII), "Invalid function name.")
        require(not {"parameters", "parametersJsonSchema"} <= set(function), "Set only one schema for parameters.")
    return [Tool(each["name"], each.get("parameters") or each.get("parametersJsonSchema", {})) for each in functions]


def read_calls(contents: list[Json], conversation: Conversation) -> None:
    unanswered: list[str] = []
    for index, content in enumerate(contents):
        require(content.get("role", "user") in ("user", "model"), "Please use a valid role: user, model.")
        require(content.get("parts"), f"contents[{index}].parts: contents.parts must not be empty.")
        for part in content["parts"]:
            require(len(PART_DATA & set(part)) == 1, f"contents[{index}]: oneof field 'data' must have one field.")
        results = [part["functionResponse"] for part in content["parts"] if "functionResponse" in part]
        is_paired = [result.get("name") for result in results] == unanswered
        require(is_paired, "Please ensure that the function response parts match those of the function call turn.")
        conversation.tool_outputs += [json.dumps(result["response"]) for result in results]
        unanswered = [part["functionCall"]["name"] for part in content["parts"] if "functionCall" in part]
        follows_user = index > 0 and contents[index - 1].get("role") != "model"
        require(follows_user or not unanswered, "A function call turn must come immediately after a user turn.")
    require(contents[-1].get("role") != "model", "Requests ending with a model turn are not supported.")


def parts_of(turn: Turn, *, is_stream: bool) -> list[Json]:
    """The signature is on the call or, without one, on the last part, which is empty in a stream."""

    def split(text: str) -> list[str]:
        return pieces(text) if is_stream or not text else [text]

    parts: list[Json] = [{"text": text, "thought": True} for text in split(turn.thought.text if turn.thought else "")]
    parts += [{"text": text} for text in split(turn.text)]
    if turn.call:
        parts.append({"functionCall": {"name": turn.call.tool.name, "args": turn.call.input}})
    elif is_stream:
        parts.append({"text": ""})
    if turn.thought:
        parts[-1]["thoughtSignature"] = turn.thought.signature
    return parts
