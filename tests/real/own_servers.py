"""Servers for what no real model server here speaks. The answers are ours; the wire is that of libzmq, msgpack, websockets and
Python's own parser of forms. Prints its ports: HTTP, WebSocket, TCP, ZeroMQ."""
import base64
import email
import json
import socketserver
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import msgpack
import zmq
from websockets.sync.server import serve

HERE = ("127.0.0.1", 0)


def rpc(call):
    """JSON-RPC 2.0: says the last turn back, in notifications where it is to drip."""
    text, reply = call["params"]["turns"][-1]["content"], {"jsonrpc": "2.0", "id": call["id"]}
    if text == "wrong":
        return [{**reply, "error": {"code": -32602, "message": "no such turn"}}]
    drips = [{"jsonrpc": "2.0", "method": "said", "params": {"text": one}} for one in text if call["params"]["drip"]]
    return drips + [{**reply, "result": {"text": text, "why": "eos", "read": 3, "wrote": 2}}]


def socket(connection):
    def send(message):
        connection.send(json.dumps(message, indent=1))

    if connection.request.path != "/rpc":
        send({"type": "session.created", "session": {"type": "realtime", "model": connection.request.path.split("=")[1]}})
    for message in map(json.loads, connection):
        for reply in rpc(message) if "jsonrpc" in message else []:
            send(reply)
        if message.get("type") == "response.create":
            send({"type": "response.created", "response": {"id": "r"}})
            send({"type": "response.output_text.delta", "delta": "Köln"})
            send({"type": "response.done", "response": {"id": "r", "usage": {"input_tokens": 5, "output_tokens": 2}}})


class Tcp(socketserver.StreamRequestHandler):
    def handle(self):
        while length := self.rfile.read(4):
            for reply in map(msgpack.packb, rpc(msgpack.unpackb(self.rfile.read(int.from_bytes(length, "big"))))):
                self.wfile.write(len(reply).to_bytes(4, "big") + reply)


class Http(BaseHTTPRequestHandler):
    def do_POST(self):
        kind, body = self.answer(self.rfile.read(int(self.headers["content-length"])))
        self.send_response(200)
        self.send_header("content-type", kind)
        self.end_headers()
        self.wfile.write(body)

    def answer(self, body):
        if self.path == "/rpc":
            return "application/msgpack", msgpack.packb(rpc(msgpack.unpackb(body))[0])
        if self.path == "/v1/audio/speech":
            return "audio/pcm", json.loads(body)["input"].encode() * 100_000
        form = email.message_from_bytes(f"content-type: {self.headers['content-type']}\r\n\r\n".encode() + body)
        files = b"".join(part.get_payload(decode=True) for part in form.walk() if part.get_filename())
        answer = {"data": [{"b64_json": base64.b64encode(files or b"new").decode()}], "results": [{"flagged": True}]}
        return "application/json", json.dumps(answer).encode()


servers = [ThreadingHTTPServer(HERE, Http), serve(socket, *HERE), socketserver.ThreadingTCPServer(HERE, Tcp)]
for server in servers:
    threading.Thread(target=server.serve_forever, daemon=True).start()
rep = zmq.Context().socket(zmq.REP)
print(*(server.socket.getsockname()[1] for server in servers), rep.bind_to_random_port("tcp://127.0.0.1"), flush=True)
while True:
    rep.send_json(rpc(rep.recv_json())[0])
