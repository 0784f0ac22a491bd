"""Gemini at Vertex AI, with the token endpoint at which a service account's JWT is exchanged."""

import secrets
from functools import cache
from urllib.parse import parse_qs

import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa

from .gemini import Gemini
from .script import Script
from .service import Refusal, Reply, Request, json_reply, require

TOKEN_PATH = "/token"


@cache
def account_key() -> rsa.RSAPrivateKey:
    return rsa.generate_private_key(public_exponent=65537, key_size=2048)


class Vertex(Gemini):
    root = "/v1/projects/acme/locations/global/publishers/google"

    def __init__(self, model: str, script: Script) -> None:
        super().__init__(model, script)
        self.key, self.token = account_key(), secrets.token_urlsafe()
        self.credential = self.key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        ).decode()

    def authorize(self, request: Request) -> None:
        if request.headers.get("authorization") != f"Bearer {self.token}":
            raise Refusal("Request had invalid authentication credentials.", 401)

    def respond(self, request: Request) -> Reply:
        if request.path != TOKEN_PATH:
            return super().respond(request)
        form = parse_qs(request.content.decode())
        require(form.get("grant_type") == ["urn:ietf:params:oauth:grant-type:jwt-bearer"], "unsupported_grant_type")
        try:
            audience = "https://oauth2.googleapis.com/token"
            claims = jwt.decode(form["assertion"][0], self.key.public_key(), ["RS256"], audience=audience)
        except jwt.InvalidTokenError as error:
            raise Refusal(f"invalid_grant: {error}") from error
        require(claims.get("iss") and claims.get("scope"), "invalid_scope")
        return json_reply({"access_token": self.token, "token_type": "Bearer", "expires_in": 3599})
