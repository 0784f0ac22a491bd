#!/usr/bin/env python3
"""The load that trains a profile-guided build. It shares no prompt, model, client or upstream with overhead.py.

tests/bench/training.py EXECUTABLE

Many tenants chat and run agents at every edge of a mesh with distant regions, and then at the quick start's
`serve`, with its wildcards and built-in prices. Prompts are this repository's files.
"""

import argparse
import contextlib
import http.client
import json
import random
import ssl
import subprocess
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlparse

from harness import catalog
from harness.checks import wait_for
from harness.cluster import Cluster
from harness.gateway import Gateway
from harness.mesh import request
from harness.model_server import ModelServer
from harness.web import Json

REPOSITORY = Path(__file__).resolve().parents[2]
SIZE = catalog.Size(models=0, tenants=20, keys=100)
CLIENTS, CONVERSATIONS = 60, 120
MODELS = {"small": 8, "pool": 5, "claude": 3, "counted": 1, "guarded": 1, "far": 1, "hosted": 2}
SERVE_MODELS = {"gpt-5-mini": 4, "gpt-4o": 2, "openai/gpt-4o-mini": 1, "claude-sonnet-4-5": 3}
APIS = {"chat": 12, "messages": 5, "responses": 2, "gemini": 1}
"""All three give weights."""
CHAT = "/v1/chat/completions"
SCHEMA = {"type": "object", "properties": {"file": {"type": "string"}, "lines": {"type": "integer"}}}


def customers() -> Json:
    """Tenants, and keys with budgets. Every second key has limits."""
    # Under $20 an edge keeps credit for at most one hold of a dollar, so the profile would favour asking central.
    keys = catalog.keys(SIZE, range(SIZE.keys), usd=100)
    for key in keys["keys"][::2]:
        key["limits"] = {"requests_per_min": 60_000, "tokens_per_min": 100_000_000, "concurrency": 1_000}
    return catalog.tenants(SIZE) | keys


def configure(mesh: Cluster, url: str) -> None:
    """Applies the tenants and models, and waits until every edge has them."""
    everywhere = catalog.replicas(url, "eu", "us", "ap")
    pool = [{**replica, "name": f"{replica['name']}-{n}"} for replica in everywhere for n in range(4)]
    rules = [{"name": name, "detect": name, "action": "mask"} for name in ("email", "secret", "card")]
    models = [
        catalog.priced_model("small", replicas=everywhere),
        catalog.priced_model("pool", replicas=pool),
        catalog.priced_model("claude", replicas=everywhere, dialect="anthropic"),
        catalog.priced_model("counted", replicas=pool, tokenizer="o200k_base"),
        catalog.priced_model("far", replicas=catalog.replicas(url, "us")),
        catalog.priced_model("hosted", provider="cloud"),
    ]
    objects = {
        "providers": [{"name": "cloud", "base_url": url}],
        "guardrails": [{"name": "private", "rules": rules}],
        "routes": [{"name": "guarded", "targets": ["counted"], "guardrails": ["private"]}],
    }
    mesh.apply({**customers(), **objects, "models": models})
    hello, edges = catalog.chat("far", "first"), mesh.with_role("edge")
    wait_for("the models", lambda: all(request(edge, catalog.secret(0), CHAT, hello)[0] == 200 for edge in edges))


def tool_turn(api: str, call_id: str, result: str) -> list[Json]:
    """A tool call and its result, in OpenAI's chat API or Anthropic's."""
    arguments = {"file": f"{call_id}.rs", "lines": len(result)}
    if api == "messages":
        return [
            {"role": "assistant", "content": [{"type": "tool_use", "id": call_id, "name": "read", "input": arguments}]},
            {"role": "user", "content": [{"type": "tool_result", "tool_use_id": call_id, "content": result}]},
        ]
    call = {"id": call_id, "type": "function", "function": {"name": "read", "arguments": json.dumps(arguments)}}
    return [{"role": "assistant", "tool_calls": [call]}, {"role": "tool", "tool_call_id": call_id, "content": result}]


def in_api(api: str, model: str, messages: list[Json], stream: bool) -> tuple[str, Json]:
    """The path and body of a request."""
    common: Json = {"model": model, "stream": True} if stream else {"model": model}
    if api == "gemini":
        roles = {"user": "user", "assistant": "model"}
        contents = [{"role": roles[each["role"]], "parts": [{"text": each["content"]}]} for each in messages]
        method = "streamGenerateContent?alt=sse" if stream else "generateContent"
        return f"/v1beta/models/{model}:{method}", {"contents": contents}
    if api == "responses":
        return "/v1/responses", {**common, "input": messages, "store": False}
    return CHAT if api == "chat" else "/v1/messages", {"messages": messages, "max_tokens": 4096, **common}


def conversation(draw: random.Random, models: dict[str, int], text: str) -> Iterator[tuple[str, Json]]:
    """The requests of a short chat or, rarely, of an agent."""

    def passage(median: int) -> str:
        start = draw.randrange(len(text) - 1000)
        return "See: " + text[start : start + int(median * min(8, draw.lognormvariate(0, 1)))]

    (api,), (model,) = (draw.choices(list(each), list(each.values())) for each in (APIS, models))
    agent, stream = api in ("chat", "messages") and draw.random() < 0.01, draw.random() < 0.4
    messages: list[Json] = [{"role": "user", "content": passage(8_000 if agent else 300)}]
    tool = {"name": "read", "description": passage(500), "parameters" if api == "chat" else "input_schema": SCHEMA}
    tools = {"tools": [{"type": "function", "function": tool} if api == "chat" else tool]} if agent else {}
    for turn in range(20 if agent else draw.randint(1, 5)):
        path, body = in_api(api, model, messages, stream)
        yield path, body | tools
        reply = [{"role": role, "content": passage(150)} for role in ("assistant", "user")]
        messages += tool_turn(api, f"call_{turn}", passage(3_000)) if agent else reply


def run_client(number: int, connection: http.client.HTTPConnection, models: dict[str, int], text: str) -> Counter[int]:
    """Sends conversations on one connection. Returns the count of each status."""
    draw = random.Random(number)
    statuses = Counter[int]()
    with contextlib.closing(connection):
        for _ in range(CONVERSATIONS):
            # The last key does not exist, so that refusals are trained too.
            key = catalog.secret(draw.randrange(SIZE.keys + 1))
            headers = {"Authorization": f"Bearer {key}", "Content-Type": "application/json", "User-Agent": "training"}
            for path, body in conversation(draw, models, text):
                connection.request("POST", path, json.dumps(body, ensure_ascii=number % 5 == 0).encode(), headers)
                response = connection.getresponse()
                response.read()
                statuses[response.status] += 1
                if response.status != 200:
                    connection.close()
                    break
    return statuses


def run_clients(urls: list[str], models: dict[str, int], text: str, trust: ssl.SSLContext | None = None) -> None:
    """Spreads the clients over the addresses, and fails unless nearly all requests were served."""

    def connect(number: int) -> http.client.HTTPConnection:
        url = urlparse(urls[number % len(urls)])
        if url.scheme == "https":
            return http.client.HTTPSConnection(url.netloc, timeout=120, context=trust)
        return http.client.HTTPConnection(url.netloc, timeout=120)

    with ThreadPoolExecutor(CLIENTS) as pool:
        statuses = sum(pool.map(lambda n: run_client(n, connect(n), models, text), range(CLIENTS)), Counter[int]())
    print(f"responses by status: {dict(statuses)}")
    if statuses[200] < 0.98 * statuses.total():
        raise SystemExit("error: too many requests failed, so the profile would favour errors")


def run_http2(mesh: Cluster, edge: Json) -> None:
    """Sends requests by HTTP/2, which Python's library lacks."""
    for stream in (False, True):
        body = mesh.home / "body.json"
        body.write_text(json.dumps(catalog.chat("pool", "http2", stream=stream, max_tokens=1000)))
        headers = ["-H", f"authorization: Bearer {catalog.secret(0)}", "-H", "content-type: application/json"]
        command = ["h2load", "-n", "2000", "-c", "2", "-m", "16", "-d", str(body), *headers, edge["url"] + CHAT]
        output = subprocess.run(command, capture_output=True, text=True, check=True, timeout=600).stdout
        if " 2000 2xx" not in output:
            raise SystemExit(f"error: requests by HTTP/2 failed:\n{output}")


def main() -> None:
    """Runs both loads."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("portolan", help="an instrumented build")
    options = parser.parse_args()
    files = sorted([*REPOSITORY.glob("docs/**/*.md"), *REPOSITORY.glob("edge/*/src/**/*.rs")])
    text = "".join(file.read_text(encoding="utf-8") for file in files)
    server = ModelServer(output_tokens=96, tokens_per_s=2_000)
    with Cluster(options.portolan, "--wan") as mesh:
        configure(mesh, server.url)
        edges = [node for node in json.loads((mesh.data / "mesh.json").read_text())["nodes"] if node["role"] == "edge"]
        trust = ssl.create_default_context(cafile=mesh.data / "pki/listeners-ca.pem")
        run_clients([edge[kind] for edge in edges for kind in ("plain", "url")], MODELS, text, trust)
        run_http2(mesh, edges[0])
    with Gateway(options.portolan, server) as gateway:
        gateway.publish(customers())
        run_clients([gateway.url], SERVE_MODELS, text)


if __name__ == "__main__":
    main()
