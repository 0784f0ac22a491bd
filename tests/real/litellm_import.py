"""Compares the upstream requests of LiteLLM and of Portolan on one configuration. See litellm-import.sh."""

import contextlib
import functools
import hashlib
import json
import os
import re
import subprocess
import sys
import tempfile
import urllib.parse
from collections import Counter
from pathlib import Path
from typing import Any, NamedTuple

from harness.checks import Verdicts, wait_for
from harness.processes import Process, free_port
from harness.web import Request, Response, Server, fetch, is_ok, json_response

CONFIG = Path(__file__).resolve().parent / "peers/conf/litellm-import.yaml"
MASTER_KEY = "sk-master-canary-0123456789"
KEYS = {name: f"sk-{name}-canary-0123456789" for name in ("ci", "blocked", "expired", "spent")}
# The path of each upstream's `api_base`.
BASES = {
    "OPENAI": "/v1",
    "AZURE": "",
    "ANTHROPIC": "",
    "GEMINI": "/v1beta",
    "BEDROCK": "",
    "VLLM": "/serve",
    "GROQ": "/openai/v1",
    "DOWN": "/v1",
}
SECRETS = [
    "OPENAI_KEY_A",
    "OPENAI_KEY_B",
    "AZURE_KEY",
    "ANTHROPIC_API_KEY",
    "GOOGLE_KEY",
    "BEDROCK_ID",
    "BEDROCK_SECRET",
    "VLLM_KEY",
    "GROQ_KEY",
]
# With weights of 3 to 1, the share of the heavier deployment leaves these bounds in fewer than one of 10,000 runs.
WEIGHTED_REQUESTS, HEAVY_SHARE = 120, (0.58, 0.91)
START_TIMEOUT_S = 300


class Seen(NamedTuple):
    """A request as an upstream received it."""

    upstream: str
    path: str
    model: str
    credential: str


SEEN: list[Seen] = []
verdicts = Verdicts()
check = verdicts.check


def answer(path: str) -> dict[str, Any]:
    """A minimal response in the API that the path belongs to."""
    if path.endswith("/messages"):
        content = [{"type": "text", "text": "hi"}]
        usage = {"input_tokens": 5, "output_tokens": 1}
        return {
            "id": "m",
            "type": "message",
            "role": "assistant",
            "model": "m",
            "content": content,
            "stop_reason": "end_turn",
            "usage": usage,
        }
    if ":generateContent" in path:
        candidate = {"content": {"role": "model", "parts": [{"text": "hi"}]}, "finishReason": "STOP"}
        return {
            "candidates": [candidate],
            "usageMetadata": {"promptTokenCount": 5, "candidatesTokenCount": 1, "totalTokenCount": 6},
        }
    if path.endswith("/converse"):
        output = {"message": {"role": "assistant", "content": [{"text": "hi"}]}}
        return {
            "output": output,
            "stopReason": "end_turn",
            "usage": {"inputTokens": 5, "outputTokens": 1, "totalTokens": 6},
        }
    if path.endswith("/embeddings"):
        data = [{"object": "embedding", "index": 0, "embedding": [0.5]}]
        return {"object": "list", "model": "m", "data": data, "usage": {"prompt_tokens": 5, "total_tokens": 5}}
    choice = {"index": 0, "message": {"role": "assistant", "content": "hi"}, "finish_reason": "stop"}
    usage = {"prompt_tokens": 5, "completion_tokens": 1, "total_tokens": 6}
    return {
        "id": "c",
        "object": "chat.completion",
        "created": 1,
        "model": "m",
        "choices": [choice],
        "usage": usage,
        "service_tier": "on_demand",
    }


def upstream(name: str, request: Request) -> Response:
    names = ("api-key", "x-api-key", "x-goog-api-key", "authorization")
    header = next((one for one in names if one in request.headers), "")
    # A SigV4 signature covers the time, so only its key id and scope are compared.
    credential = re.sub(r"/\d{8}/|, ?SignedHeaders.*", " ", request.headers.get(header, ""))
    model = request.json().get("model", "")
    SEEN.append(Seen(name, urllib.parse.unquote(request.target), model, f"{header}: {credential}".strip()))
    if name == "DOWN":
        return json_response({"error": {"message": "down"}}, 503)
    return json_response(answer(request.target))


def send(url: str, model: str, key: str = MASTER_KEY) -> tuple[int, list[Seen]]:
    """The status, and the distinct upstream requests in order. Retries of one upstream count once."""
    path, fields = (
        ("embeddings", {"input": "hi"})
        if model == "embed"
        else ("chat/completions", {"messages": [{"role": "user", "content": "hi"}]})
    )
    SEEN.clear()
    status = fetch(f"{url}/v1/{path}", {"model": model, **fields}, key).status
    return status, list(dict.fromkeys(SEEN))


def compare(theirs: str, ours: str) -> None:
    for model in ["mini", "claude", "smart", "gemini", "nova", "embed", "qwen", "tiered", "unreliable", "shaky"]:
        # An alias does not inherit the fallbacks of its target.
        status = 503 if model == "shaky" else 200
        expected, found = send(theirs, model), send(ours, model)
        check(
            model,
            expected == found and found[0] == status,
            found if expected == found else f"\n  LiteLLM  {expected}\n  Portolan {found}",
        )
    counts = [Counter(seen for _ in range(WEIGHTED_REQUESTS) for seen in send(url, "gpt")[1]) for url in (theirs, ours)]
    check("gpt reaches the same two deployments", set(counts[0]) == set(counts[1]) and len(counts[0]) == 2, counts)
    shares = [
        sum(count for seen, count in one.items() if seen.upstream == "OPENAI") / WEIGHTED_REQUESTS for one in counts
    ]
    check("gpt is weighted 3 to 1", all(HEAVY_SHARE[0] <= share <= HEAVY_SHARE[1] for share in shares), shares)


def write_exports() -> None:
    """Responses of /key/list and /team/list. The proxy itself would need PostgreSQL for them."""
    terms: dict[str, dict[str, Any]] = {
        "ci": {"team_id": "t-1", "models": ["all-team-models"]},
        "blocked": {"blocked": True},
        "expired": {"expires": "2020-01-01T00:00:00Z"},
        "spent": {"max_budget": 5.0, "spend": 5.01},
    }
    keys = [
        {"token": hashlib.sha256(KEYS[name].encode()).hexdigest(), "key_alias": name, **own}
        for name, own in terms.items()
    ]
    Path("keys.json").write_text(
        json.dumps({"keys": keys, "total_count": len(keys), "current_page": 1, "total_pages": 1})
    )
    team = {
        "team_id": "t-1",
        "team_alias": "Search",
        "models": ["chat", "claude"],
        "max_budget": 100.0,
        "budget_duration": "30d",
    }
    Path("teams.json").write_text(json.dumps([team]))


def check_keys(ours: str) -> None:
    for name, model, expected in [
        ("ci", "gpt", 200),
        ("ci", "smart", 200),
        ("ci", "mini", 403),
        ("blocked", "gpt", 401),
        ("expired", "gpt", 401),
        ("spent", "gpt", 402),
    ]:
        status, seen = send(ours, model, KEYS[name])
        check(
            f"the key {name} gets {expected} for {model}",
            status == expected and bool(seen) == (expected == 200),
            status,
        )


def check_prices(portolan: str, catalogue: str, ours: str) -> None:
    def run(*arguments: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([portolan, *arguments], capture_output=True, text=True, check=False)

    mesh = ("--mesh", "data")
    Path("more.yaml").write_text("models:\n  - name: claude-sonnet-4-5\n    provider: anthropic\n")
    steps = [
        run("models", "prices", "import", "-f", "more.yaml", "--write", "--from", catalogue),
        run("config", "apply", "-f", "more.yaml", *mesh),
    ]
    check(
        "three lines and one apply add a model",
        all(step.returncode == 0 for step in steps),
        "".join(step.stderr for step in steps if step.returncode),
    )
    wait_for("the new model", lambda: send(ours, "claude-sonnet-4-5")[0] != 404, 10)
    status = send(ours, "claude-sonnet-4-5")[0]
    check("the new model answers", status == 200, status)
    drift = ("prices", "check", "claude", "claude-sonnet-4-5", "--from", catalogue, *mesh)
    check("imported prices show no drift", run(*drift).returncode == 0)
    run("config", "edit", "model", "claude", "price.output=1", *mesh)
    check("a changed price does", run(*drift).returncode == 6)
    Path("update.yaml").write_text(
        run("models", "prices", "import", "claude", "--update", "--from", catalogue, *mesh).stdout
    )
    check(
        "an update removes the drift",
        run("config", "apply", "-f", "update.yaml", *mesh).returncode == 0 and run(*drift).returncode == 0,
    )


def main(portolan: str, venv: Path) -> None:
    os.environ.update(
        {f"{name}_BASE": Server(functools.partial(upstream, name)).url + path for name, path in BASES.items()}
    )
    os.environ.update({name: f"canary-{name.lower()}" for name in SECRETS}, MASTER_KEY=MASTER_KEY)
    cost_map = next(venv.glob("lib/*/site-packages/litellm/model_prices_and_context_window_backup.json"))
    prices = Server(lambda _request: Response(200, cost_map.read_bytes()), ["GET"])
    catalogue = f"{prices.url}/{cost_map.name}"
    write_exports()
    command = [
        portolan,
        "config",
        "import",
        "litellm",
        str(CONFIG),
        "keys.json",
        "teams.json",
        "--prices",
        catalogue,
        "--all",
    ]
    report = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout
    check("no secret is in the report or the file", "canary" not in report + Path("portolan.yaml").read_text())
    check(
        "the file is valid",
        subprocess.run([portolan, "config", "validate", "-f", "portolan.yaml"], check=False).returncode == 0,
    )
    their_port, our_port = free_port(), free_port()
    theirs, ours = f"http://127.0.0.1:{their_port}", f"http://127.0.0.1:{our_port}"
    litellm = [str(venv / "bin/litellm"), "--config", str(CONFIG), "--host", "127.0.0.1", "--port", str(their_port)]
    serve_ours = [portolan, "serve", "-f", "portolan.yaml", "--data", "data", "--listen", f"127.0.0.1:{our_port}"]
    with Process(serve_ours, Path("portolan.log")) as gateway:
        gateway.wait_until("Portolan", lambda: is_ok(f"{ours}/readyz"))
        with Process(litellm, Path("litellm.log")) as proxy:
            proxy.wait_until("LiteLLM", lambda: is_ok(f"{theirs}/health/liveliness"), START_TIMEOUT_S)
            compare(theirs, ours)
        check_keys(ours)
        check_prices(portolan, catalogue, ours)
    verdicts.finish(f"{proxy.output()[-2000:]}\n{gateway.output()[-2000:]}\n")


if __name__ == "__main__":
    executable, environment = (Path(argument).resolve() for argument in sys.argv[1:])
    with tempfile.TemporaryDirectory() as scratch, contextlib.chdir(scratch):
        main(str(executable), environment)
