"""Sends one type through a gateway to a scripted upstream, and describes the result."""

import base64
import json
import re
from dataclasses import dataclass

import samples
from samples import CHAT, GEMINI, MARK, MESSAGES, RESPONSES

from harness.catalog import self_hosted
from harness.gateway import Gateway
from harness.web import Json, Request, Response, Server, event, fetch, json_response

MODELS = {
    CHAT: ("openai", "a-chat-model"),
    RESPONSES: ("responses", "gpt-5.2"),
    MESSAGES: ("anthropic", "claude-sonnet-4-5"),
    GEMINI: ("gemini", "gemini-3-flash"),
}
PATHS = {CHAT: "/v1/chat/completions", RESPONSES: "/v1/responses", MESSAGES: "/v1/messages"}
RATES = (
    "input",
    "cached_input",
    "cache_write",
    "cache_write_1h",
    "audio_input",
    "output",
    "reasoning",
    "audio_output",
    "web_search",
)
PRICE = {
    **{name: rate for rate, name in enumerate(RATES, 1)},
    "tools": dict.fromkeys(
        ("code_execution", "file_search", "image_generation", "web_fetch", "maps", "advisor", "other"), 1
    ),
    "service_tiers": {"priority": {"times": 2}, "fast": {"times": 2}},
}
# A failure may open a model's circuit breaker, so each API has this many models, which are used in turn.
SPARE_MODELS = 40


@dataclass
class Exchange:
    status: int
    text: str
    cost: str | None
    sent: Json

    def has_failed(self) -> bool:
        return self.status != 200 or bool(re.search(r'"error": ?\{|"type": ?"error"', self.text))


class Upstream:
    """Gives every request the same answer, and keeps the last request."""

    def __init__(self) -> None:
        self.answer: Json | list[Json] = {}
        self.received: Json = {}
        self.url = Server(self._respond).url

    def _respond(self, request: Request) -> Response:
        self.received = request.json()
        if isinstance(self.answer, list):
            return Response(200, b"".join(map(event, self.answer)), {"content-type": "text/event-stream"})
        return json_response(self.answer)


class Probe:
    def __init__(self, gateway: Gateway) -> None:
        self.gateway = gateway
        self.upstream = Upstream()
        # A rate for each counter shows in the cost whether that counter is charged.
        settings: Json = {"price": PRICE, "context": 100_000, "output_cap": 256, "serving": {"probe": False}}
        models = [
            self_hosted(f"{dialect}-{number}", self.upstream.url, dialect=dialect, upstream_model=name, **settings)
            for dialect, name in MODELS.values()
            for number in range(SPARE_MODELS)
        ]
        # The table shows conversions alone. A budget also refuses the tools whose cost it cannot bound.
        gateway.operate("config", "delete", "budget", "monthly")
        gateway.publish({"models": models})
        self.failures = dict.fromkeys(MODELS, 0)
        self.plain = {
            (client, target): self.call(client, target, samples.request(client), samples.response(target))
            for client in MODELS
            for target in MODELS
        }

    def call(self, client: str, target: str, request: Json, answer: Json | list[Json]) -> Exchange:
        self.upstream.answer = answer
        self.upstream.received = {}
        streams = isinstance(answer, list)
        name = f"{MODELS[target][0]}-{self.failures[target] % SPARE_MODELS}"
        path = (
            PATHS.get(client)
            or f"/v1beta/models/{name}:{'streamGenerateContent?alt=sse' if streams else 'generateContent'}"
        )
        body = request if client == GEMINI else request | {"model": name, "stream": streams}
        response = fetch(self.gateway.url + path, body, self.gateway.key)
        sent = {field: value for field, value in self.upstream.received.items() if field != "prompt_cache_key"}
        exchange = Exchange(response.status, response.text, response.headers.get("x-portolan-cost"), sent)
        self.failures[target] += bool(sent) and exchange.has_failed()
        return exchange

    def describe(self, api: str, kind: str, name: str, other: str) -> str:
        """The treatment of a type of `api` when the other side speaks `other`."""
        if kind in ("tool", "input"):
            return self.describe_request(api, samples.request(api, kind, name), name, other)
        answer = samples.stream(api, name) if kind == "event" else samples.response(api, kind, name)
        got, plain = self.call(other, api, samples.request(other), answer), self.plain[other, api]
        if got.has_failed():
            return "error"
        if kind == "usage" and other == api:
            return "no effect" if got.cost == plain.cost else "charged"
        if kind == "usage":
            field = "usageMetadata" if other == GEMINI else "usage"
            before, after = ([json.loads(one.text).get(key) for key in (field, "service_tier")] for one in (plain, got))
            return "dropped" if before == after else "converted"
        if other == api:
            return "passes" if f'"{name}"' in got.text else "dropped"
        if kind == "stop":
            return f"`{stop_reason(other, json.loads(got.text)) or 'null'}`"
        return "converted" if name in samples.STRUCTURE or has_mark(got.text) else "dropped"

    def describe_request(self, api: str, request: Json, name: str, target: str) -> str:
        got = self.call(api, target, request, samples.response(target))
        if got.status != 200:
            return "refused"
        if target == api:
            return "passes" if f'"{name}"' in json.dumps(got.sent) else "dropped"
        plain = self.plain[api, target]
        if name == "tool_removal":
            plain = self.call(api, target, samples.request(api) | {"tools": request["tools"]}, samples.response(target))
        return "dropped" if got.sent == plain.sent else "converted"

    def unknown_counters(self) -> set[str]:
        metrics = fetch(f"{self.gateway.metrics_url}/metrics").text
        return set(re.findall(r'^portolan_usage_unknown_counters_total.*counter="(.*?)"', metrics, re.MULTILINE))


def has_mark(text: str, depth: int = 2) -> bool:
    """Signatures reach a client of another API in base64, after a prefix of any length."""
    runs = (run[skip:] for run in re.findall(r"[A-Za-z0-9+/_-]{12,}", text) for skip in range(4))
    decoded = (base64.urlsafe_b64decode(run + "A" * (-len(run) % 4)).decode("latin-1") for run in runs)
    return MARK in text or (depth > 0 and any(has_mark(inner, depth - 1) for inner in decoded))


def stop_reason(api: str, response: Json) -> object:
    if api == RESPONSES:
        return (response["incomplete_details"] or {}).get("reason") or response["status"]
    if api == MESSAGES:
        return response["stop_reason"]
    return response["choices"][0]["finish_reason"] if api == CHAT else response["candidates"][0].get("finishReason")
