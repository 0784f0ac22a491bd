"""One HTTP server for a scripted model, Presidio's analyzer, and a guard built on LiteLLM's own message types."""

import contextlib
import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import tldextract
from litellm.types.proxy.guardrails.guardrail_hooks.generic_guardrail_api import (
    GenericGuardrailAPIRequest,
    GenericGuardrailAPIResponse,
)
from presidio_analyzer import AnalyzerEngine, AnalyzerRequest
from presidio_analyzer.nlp_engine import NlpEngineProvider

Json = dict[str, Any]
USAGE = {"prompt_tokens": 9, "completion_tokens": 9, "total_tokens": 18}


class Servers(ThreadingHTTPServer):
    """The model writes `text` as its reasoning, its answer and a tool's argument, `piece_chars` at a time."""

    request_queue_size = 64

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.text, self.piece_chars = "", 1
        self.model_requests: list[Json] = []
        # Without these two settings, Presidio downloads a list of domains and a larger model.
        tldextract.extract = tldextract.TLDExtract(suffix_list_urls=())
        nlp = {"nlp_engine_name": "spacy", "models": [{"lang_code": "en", "model_name": "en_core_web_sm"}]}
        self.analyzer = AnalyzerEngine(nlp_engine=NlpEngineProvider(nlp_configuration=nlp).create_engine())
        self.analyzing = threading.Lock()
        threading.Thread(target=self.serve_forever, daemon=True).start()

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


class Handler(BaseHTTPRequestHandler):
    server: Servers

    def do_GET(self) -> None:
        self.send_json({"data": []})

    def do_POST(self) -> None:
        body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        match self.path:
            case "/analyze":
                self.send_json(self.server.analyze(body))
            case "/beta/litellm_basic_guardrail_api":
                self.send_json(vars(generic_guard(body)))
            case "/v1/chat/completions":
                self.send_output(body, self.server.chat(bool(body.get("stream"))), "data: [DONE]\n\n")
            case "/v1/responses":
                self.send_output(body, empty_response(body), "")
            case _:
                self.send_json("nonsense")

    def send_output(self, request: Json, output: Iterator[Json], end: str) -> None:
        # The edges' health probes have neither.
        if "tools" in request or "instructions" in request:
            self.server.model_requests.append(request)
        if request.get("stream"):
            self.send("text/event-stream", [*(f"data: {json.dumps(event)}\n\n" for event in output), end])
        else:
            self.send_json(next(output))

    def send_json(self, value: object) -> None:
        self.send("application/json", [json.dumps(value)])

    def send(self, media_type: str, writes: list[str]) -> None:
        self.send_response(200)
        self.send_header("content-type", media_type)
        self.end_headers()
        # The gateway closes the connection of a blocked stream.
        with contextlib.suppress(ConnectionError):
            for text in writes:
                self.wfile.write(text.encode())

    def log_message(self, format: str, *args: object) -> None:
        pass
