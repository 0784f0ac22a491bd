"""One HTTP server for a scripted model, Presidio's analyzer, and a guard built on LiteLLM's own message types."""

import json
import threading
from collections.abc import Iterator

import tldextract
from litellm.types.proxy.guardrails.guardrail_hooks.generic_guardrail_api import (
    GenericGuardrailAPIRequest,
    GenericGuardrailAPIResponse,
)
from presidio_analyzer import AnalyzerEngine, AnalyzerRequest
from presidio_analyzer.nlp_engine import NlpEngineProvider

from harness.web import ANY_METHOD, Json, Request, Response, Server, Stream, event, json_response

USAGE = {"prompt_tokens": 9, "completion_tokens": 9, "total_tokens": 18}


class Servers:
    """The model writes `text` as its reasoning, its answer and a tool's argument, `piece_chars` at a time."""

    def __init__(self) -> None:
        self.text, self.piece_chars = "", 1
        self.model_requests: list[Json] = []
        # Without these two settings, Presidio downloads a list of domains and a larger model.
        tldextract.extract = tldextract.TLDExtract(suffix_list_urls=())
        nlp = {"nlp_engine_name": "spacy", "models": [{"lang_code": "en", "model_name": "en_core_web_sm"}]}
        self.analyzer = AnalyzerEngine(nlp_engine=NlpEngineProvider(nlp_configuration=nlp).create_engine())
        self.analyzing = threading.Lock()
        self.url = Server(self.handle, ANY_METHOD).url

    def handle(self, request: Request) -> Response | Stream:
        if request.method == "GET":
            return json_response({"data": []})
        body = request.json()
        match request.path:
            case "/analyze":
                return json_response(self.analyze(body))
            case "/beta/litellm_basic_guardrail_api":
                return json_response(vars(generic_guard(body)))
            case "/v1/chat/completions":
                return self.answer(body, self.chat(bool(body.get("stream"))), event("[DONE]"))
            case "/v1/responses":
                return self.answer(body, empty_response(body), b"")
        return json_response("nonsense")

    def answer(self, request: Json, output: Iterator[Json], end: bytes) -> Response | Stream:
        # The edges' health probes have neither.
        if "tools" in request or "instructions" in request:
            self.model_requests.append(request)
        return Stream([*map(event, output), end]) if request.get("stream") else json_response(next(output))

    def analyze(self, body: Json) -> list[Json]:
        request = AnalyzerRequest(body)
        with self.analyzing:
            results = self.analyzer.analyze(
                request.text, request.language, request.entities, score_threshold=request.score_threshold
            )
        return [result.to_dict() for result in results]

    def pieces(self, text: str) -> list[str]:
        return [text[at : at + self.piece_chars] for at in range(0, len(text), self.piece_chars)]

    def chat(self, is_stream: bool) -> Iterator[Json]:
        head = {"id": "chatcmpl-1", "object": "chat.completion" + ".chunk" * is_stream, "created": 1, "model": "m"}
        arguments = json.dumps({"note": self.text}).replace("@", "\\u0040")
        function = {"name": "save", "arguments": "" if is_stream else arguments}
        calls = [{"index": 0, "id": "call_1", "type": "function", "function": function}]
        last: Json = {
            "message": {"role": "assistant", "reasoning_content": self.text, "content": self.text, "tool_calls": calls}
        }
        if is_stream:
            deltas: list[Json] = [{"role": "assistant"}]
            deltas += [{name: piece} for name in ("reasoning_content", "content") for piece in self.pieces(self.text)]
            deltas += [{"tool_calls": calls}]
            deltas += [
                {"tool_calls": [{"index": 0, "function": {"arguments": piece}}]} for piece in self.pieces(arguments)
            ]
            yield from (head | {"choices": [{"index": 0, "delta": delta}]} for delta in deltas)
            last = {"delta": {}}
        yield head | {"choices": [{"index": 0, "finish_reason": "tool_calls"} | last], "usage": USAGE}


def empty_response(request: Json) -> Iterator[Json]:
    """A response of the Responses API, which repeats the instructions that it was given."""
    response: Json = {
        "id": "resp_0123",
        "object": "response",
        "created_at": 1,
        "model": "m",
        "status": "completed",
        "output": [],
        "instructions": request.get("instructions"),
        "usage": {"input_tokens": 9, "output_tokens": 1},
    }
    if not request.get("stream"):
        yield response
        return
    yield {"type": "response.created", "sequence_number": 0, "response": response | {"status": "in_progress"}}
    yield {"type": "response.completed", "sequence_number": 1, "response": response}


def generic_guard(body: Json) -> GenericGuardrailAPIResponse:
    request = GenericGuardrailAPIRequest.model_validate(body)
    assert request.model_dump(mode="json", exclude_unset=True) == body, "LiteLLM does not know a field"
    word, texts = str((request.additional_provider_specific_params or {})["word"]), request.texts or []
    if any("forbidden" in text for text in texts):
        return GenericGuardrailAPIResponse("BLOCKED", blocked_reason="a forbidden word")
    changed = [text.replace(word, '"X"') for text in texts]
    if changed == texts:
        return GenericGuardrailAPIResponse("NONE")
    return GenericGuardrailAPIResponse("GUARDRAIL_INTERVENED", texts=changed)
