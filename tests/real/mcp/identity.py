"""An imitation of an issuer that exchanges tokens, and of an MCP server that talks only to users."""

import base64
import json
import time
from typing import Any
from urllib.parse import parse_qsl

import jwt
from cryptography.hazmat.primitives.asymmetric import rsa

from harness.web import Request, Response, json_response

ISSUER, CLIENT = "http://127.0.0.1:3004", "gateway:the-gateways-secret"
SIGNING_KEY = rsa.generate_private_key(65537, 2048)
# The parameter with the user's token, by grant.
SUBJECTS = {"token-exchange": "subject_token", "jwt-bearer": "assertion"}
exchanges: list[str] = []


def token_of(user: str, audience: str = "gateway") -> str:
    claims = {"iss": ISSUER, "aud": audience, "sub": user, "exp": int(time.time()) + 600}
    return str(jwt.encode(claims | {"scope": "tools.use", "groups": ["staff"]}, SIGNING_KEY, "RS256", {"kid": "one"}))


def user_of(token: str, audience: str) -> str | None:
    try:
        return str(jwt.decode(token, SIGNING_KEY.public_key(), ["RS256"], audience=audience)["sub"])
    except jwt.InvalidTokenError:
        return None


def identity_configuration() -> dict[str, Any]:
    providers, models = [], []
    for name in ("exchange", "on-behalf-of", "unchanged", "wrong-secret"):
        usage, secret = ("exchange", "gateway:wrong") if name == "wrong-secret" else (name.replace("-", "_"), CLIENT)
        auth = {"scheme": "oauth2", "token_url": f"{ISSUER}/token", "params": {"audience": "tools"}}
        url = f"{ISSUER}?audience={'gateway' if usage == 'unchanged' else 'tools'}"
        forward = {"identity": True, "claims": {"x-groups": "groups"}, "token": usage}
        providers.append({"name": name, "dialect": "mcp", "base_url": url, "auth": auth, "credential": secret})
        models.append(
            {"name": name, "dialect": "mcp", "provider": name, "mcp": {"approval": "any", "forward": forward}}
        )
    key = jwt.algorithms.RSAAlgorithm.to_jwk(SIGNING_KEY.public_key(), as_dict=True) | {"kid": "one"}
    clients = [{"name": "users", "tenant": "agents", "app": "app", "claims": {"scope": "tools.use"}}]
    issuer = {
        "name": "corp",
        "url": ISSUER,
        "jwks": json.dumps({"keys": [key]}),
        "audiences": ["gateway"],
        "clients": clients,
    }
    return {"providers": providers, "models": models, "issuers": [issuer]}


def handle_identity(request: Request) -> Response:
    credential = request.headers.get("authorization", "").partition(" ")[2]
    return (exchange if request.path == "/token" else answer)(request, credential)


def exchange(request: Request, credential: str) -> Response:
    form = dict(parse_qsl(request.body.decode()))
    if base64.b64decode(credential).decode() != CLIENT:
        return json_response({"error": "invalid_client"}, 401)
    if not (parameter := SUBJECTS.get(form["grant_type"].removeprefix("urn:ietf:params:oauth:grant-type:"))):
        return json_response({"error": "unauthorized_client"}, 400)
    user = user_of(form[parameter], "gateway")
    if not user or user == "blocked":
        return json_response({"error": "invalid_grant"}, 400)
    exchanges.append(user)
    return json_response({"access_token": token_of(user, form["audience"]), "token_type": "Bearer", "expires_in": 600})


def answer(request: Request, credential: str) -> Response:
    if not (user := user_of(credential, request.target.removeprefix("/?audience="))):
        return json_response({}, 401)
    message = request.json()
    told = [request.headers[name] for name in ("x-portolan-user", "x-portolan-tenant", "x-groups")]
    results = {
        "initialize": {"protocolVersion": "2025-11-25", "capabilities": {"tools": {}}},
        "tools/list": {"tools": [{"name": name, "inputSchema": {}} for name in (f"for-{user}", "whoami")]},
        "tools/call": {"content": [{"type": "text", "text": " ".join([user, *told])}]},
    }
    return json_response({"jsonrpc": "2.0", "id": message.get("id"), "result": results.get(message["method"], {})})
