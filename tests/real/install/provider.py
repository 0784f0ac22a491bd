"""A provider for the installation tests, on loopback: HTTP on 8000, HTTPS on 8443, and DNS for provider.test on 53.

Arguments: the credential that it accepts, and the files of its certificate and key.
"""

import json
import socket
import ssl
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

NAME = b"\x08provider\x04test\x00"
TYPE_A = b"\x00\x01\x00\x01"
LOOPBACK_RECORD = b"\xc0\x0c" + TYPE_A + b"\x00\x00\x00\x3c\x00\x04\x7f\x00\x00\x01"


class Provider(BaseHTTPRequestHandler):
    def reply(self, status: int, body: object) -> None:
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def do_GET(self) -> None:
        self.reply(200, {})

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        if self.headers["authorization"] != f"Bearer {sys.argv[1]}":
            return self.reply(401, {"error": {"message": "wrong credential"}})
        choice = {"index": 0, "message": {"role": "assistant", "content": "installed"}, "finish_reason": "stop"}
        usage = {"prompt_tokens": 9, "completion_tokens": 4, "total_tokens": 13}
        head = {"id": "c", "object": "chat.completion", "created": 1, "model": "gpt-4.1"}
        return self.reply(200, {**head, "choices": [choice], "usage": usage})


def answer(query: bytes) -> bytes:
    end = query.index(0, 12) + 1
    name, kind = query[12:end], query[end : end + 4]
    record = LOOPBACK_RECORD if (name.lower(), kind) == (NAME, TYPE_A) else b""
    flags = b"\x85\x80" if name.lower() == NAME else b"\x85\x83"
    return query[:2] + flags + bytes([0, 1, 0, bool(record), 0, 0, 0, 0]) + name + kind + record


def main() -> None:
    names = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    names.bind(("127.0.0.1", 53))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(sys.argv[2], sys.argv[3])
    secure = ThreadingHTTPServer(("127.0.0.1", 8443), Provider)
    secure.socket = context.wrap_socket(secure.socket, server_side=True)
    for server in secure, ThreadingHTTPServer(("127.0.0.1", 8000), Provider):
        threading.Thread(target=server.serve_forever, daemon=True).start()
    while True:
        query, client = names.recvfrom(512)
        names.sendto(answer(query), client)


if __name__ == "__main__":
    main()
