"""A provider for the installation tests, on loopback: HTTP on 8000, HTTPS on 8443, and DNS for provider.test on 53.

Arguments: the credential that it accepts, and the files of its certificate and key.
"""

import socket
import sys

from harness.model_apis import ChatAnswer
from harness.web import ANY_METHOD, Request, Response, Server, json_response, server_tls

NAME = b"\x08provider\x04test\x00"
TYPE_A = b"\x00\x01\x00\x01"
LOOPBACK_RECORD = b"\xc0\x0c" + TYPE_A + b"\x00\x00\x00\x3c\x00\x04\x7f\x00\x00\x01"


def provide(request: Request) -> Response:
    if request.method == "GET":
        return json_response({})
    if request.headers.get("authorization") != f"Bearer {sys.argv[1]}":
        return json_response({"error": {"message": "wrong credential"}}, 401)
    return json_response(ChatAnswer("gpt-4.1", input=9, output=4, text="installed").whole())


def answer(query: bytes) -> bytes:
    end = query.index(0, 12) + 1
    name, kind = query[12:end], query[end : end + 4]
    record = LOOPBACK_RECORD if (name.lower(), kind) == (NAME, TYPE_A) else b""
    flags = b"\x85\x80" if name.lower() == NAME else b"\x85\x83"
    return query[:2] + flags + bytes([0, 1, 0, bool(record), 0, 0, 0, 0]) + name + kind + record


def main() -> None:
    names = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    names.bind(("127.0.0.1", 53))
    Server(provide, ANY_METHOD, port=8443, tls=server_tls(sys.argv[2], sys.argv[3]))
    Server(provide, ANY_METHOD, port=8000)
    while True:
        query, client = names.recvfrom(512)
        names.sendto(answer(query), client)


if __name__ == "__main__":
    main()
