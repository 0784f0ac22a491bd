"""Imitations of the services that the examples name, on loopback.

One handler answers for all of them, by path. It is also the HTTPS proxy of the gateway and the commands: it ends each
tunnel itself and forwards nothing, so presets keep their real addresses and no request leaves the machine.
"""

import json
import subprocess
from pathlib import Path

from harness.web import Json, Request, Response, Server, json_response, server_tls

ANSWER = "Hello! How can I help?"
INPUT_TOKENS, OUTPUT_TOKENS = 8, 9
HOSTS = [
    "acme.openai.azure.com",
    "api.anthropic.com",
    "api.deepseek.com",
    "api.openai.com",
    "api.vendor.example",
    "*.googleapis.com",
    "bedrock-runtime.eu-central-1.amazonaws.com",
    "models.dev",
    "raw.githubusercontent.com",
    "search.example",
]

HAIKU = {"id": "claude-haiku-4-5", "cost": {"input": 1, "output": 5}, "limit": {"context": 200000, "output": 64000}}
# Responses that do not depend on the request, by the end of the path.
FIXED: Json = {
    "/v1/vector_stores": {"object": "list", "data": [], "has_more": False},
    "/health": {},
    "/token": {"access_token": "imitated-token", "token_type": "Bearer", "expires_in": 3600},
    "/analyze": [],
    "/api.json": {"anthropic": {"id": "anthropic", "models": {"claude-haiku-4-5": HAIKU}}},
    "/model_prices_and_context_window.json": {
        "gpt-5-mini": {
            "litellm_provider": "openai",
            "mode": "chat",
            "input_cost_per_token": 2.5e-7,
            "output_cost_per_token": 2e-6,
            "max_input_tokens": 272000,
            "max_output_tokens": 128000,
        }
    },
    "/v1/messages": {
        "id": "msg_1",
        "type": "message",
        "role": "assistant",
        "model": "claude",
        "content": [{"type": "text", "text": ANSWER}],
        "stop_reason": "end_turn",
        "usage": {"input_tokens": INPUT_TOKENS, "output_tokens": OUTPUT_TOKENS},
    },
    "/v1/responses": {
        "id": "resp_1",
        "object": "response",
        "status": "completed",
        "model": "gpt",
        "output": [{"type": "message", "role": "assistant", "content": [{"type": "output_text", "text": ANSWER}]}],
        "usage": {"input_tokens": INPUT_TOKENS, "output_tokens": OUTPUT_TOKENS},
    },
    ":generateContent": {
        "candidates": [{"content": {"role": "model", "parts": [{"text": ANSWER}]}, "finishReason": "STOP"}],
        "usageMetadata": {"promptTokenCount": INPUT_TOKENS, "candidatesTokenCount": OUTPUT_TOKENS},
    },
    "/converse": {
        "output": {"message": {"role": "assistant", "content": [{"text": ANSWER}]}},
        "stopReason": "end_turn",
        "usage": {"inputTokens": INPUT_TOKENS, "outputTokens": OUTPUT_TOKENS},
    },
    "/v1/embeddings": {
        "object": "list",
        "data": [{"object": "embedding", "index": 0, "embedding": [0.6, 0.8]}],
        "usage": {"prompt_tokens": 1, "total_tokens": 1},
    },
    "/ask": {"result": {"text": ANSWER, "why": "DONE"}, "meter": {"read": INPUT_TOKENS, "wrote": OUTPUT_TOKENS}},
    "/iris/infer": {
        "model_name": "iris",
        "outputs": [{"name": "predict", "datatype": "INT64", "shape": [1, 1], "data": [0]}],
    },
    "/sphinx/infer": {
        "model_name": "sphinx",
        "outputs": [
            {"name": "PHRASES", "datatype": "BYTES", "shape": [1], "data": ["good morning"]},
            {"name": "START", "datatype": "FP32", "shape": [1], "data": [0]},
            {"name": "END", "datatype": "FP32", "shape": [1], "data": [1]},
        ],
    },
}
MCP_RESULTS: Json = {
    "server/discover": {"supportedVersions": ["2026-07-28"], "capabilities": {"tools": {}}},
    "tools/list": {"tools": [{"name": "get_page", "description": "Reads a page.", "inputSchema": {"type": "object"}}]},
    "tools/call": {"content": [{"type": "text", "text": "Welcome to the wiki."}]},
}


def chat_completion(request: Json) -> Json:
    prompt = str(request["messages"][-1]["content"])
    text = prompt.removeprefix("Repeat: ") if prompt.startswith("Repeat: ") else ANSWER
    return {
        "id": "chatcmpl-1",
        "object": "chat.completion",
        "created": 1,
        "model": request["model"],
        "choices": [{"index": 0, "message": {"role": "assistant", "content": text}, "finish_reason": "stop"}],
        "usage": {"prompt_tokens": INPUT_TOKENS, "completion_tokens": OUTPUT_TOKENS},
    }


def respond(path: str, authorization: str, body: bytes, adapters: dict[str, str]) -> tuple[int, object]:
    if "wrong" in authorization:
        return 401, {"error": {"message": "Incorrect API key provided", "code": "invalid_api_key"}}
    if path.endswith("/v1/chat/completions") and "/v1/v1/" not in path:
        return 200, chat_completion(json.loads(body))
    if path == "/mcp":
        request = json.loads(body)
        result = {"resultType": "complete", **MCP_RESULTS[request["method"]]}
        return 200, {"jsonrpc": "2.0", "id": request["id"], "result": result}
    if path.endswith("/v1/load_lora_adapter"):
        request = json.loads(body)
        adapters[request["lora_name"]] = request["lora_path"]
        return 200, {}
    if path.endswith("/v1/models"):
        return 200, {"object": "list", "data": [{"id": name, "root": root} for name, root in adapters.copy().items()]}
    for ending, response in FIXED.items():
        if path.endswith(ending):
            return 200, response
    return 404, {"error": {"message": f"tests/docs/services.py does not imitate {path}"}}


def start_imitation(certificates: Path) -> int:
    """Serves on a free port until the process ends, and returns that port."""
    # The path of each loaded LoRA adapter, by its name.
    adapters: dict[str, str] = {}

    def handle(request: Request) -> Response:
        status, value = respond(request.path, request.headers.get("authorization", ""), request.body, adapters)
        return json_response(value, status)

    tls = server_tls(certificates / "server.pem", certificates / "server.key")
    return Server(handle, ("GET", "POST"), tunnel_tls=tls).server_port


def issue_certificates(directory: Path) -> None:
    """Writes `ca.pem`, and `server.pem` with its RSA key `server.key` for all of HOSTS."""
    names = ",".join(f"DNS:{host}" for host in HOSTS)
    signed = f"-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName={names}"
    for name, options in ("ca", ""), ("server", signed):
        command = f"openssl req -x509 -newkey rsa:2048 -nodes -subj /CN={name} -keyout {name}.key -out {name}.pem"
        subprocess.run(f"{command} {options}".split(), cwd=directory, check=True, capture_output=True)
