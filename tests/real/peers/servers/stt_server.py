"""OpenAI's transcription and translation API over PocketSphinx. It accepts 16-bit PCM WAV files only.

Responses are JSON, plain text (response_format=text) or server-sent events (stream=true).

Usage: stt_server.py PORT
"""

import array
import email.parser
import email.policy
import io
import json
import re
import sys
import threading
import time
import wave
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from pocketsphinx import Decoder

SAMPLE_RATE = 16000

decoder = Decoder(samprate=SAMPLE_RATE, loglevel="FATAL")
lock = threading.Lock()


def read_wav(data: bytes) -> tuple[bytes, float]:
    """Returns mono samples at SAMPLE_RATE, resampled by linear interpolation, and the duration in seconds."""
    with wave.open(io.BytesIO(data)) as wav:
        if wav.getsampwidth() != 2:
            raise ValueError("only 16-bit PCM WAV is supported")
        rate, channels = wav.getframerate(), wav.getnchannels()
        samples = array.array("h", wav.readframes(wav.getnframes()))
    mono = [sum(samples[start : start + channels]) // channels for start in range(0, len(samples), channels)]
    resampled = array.array("h")
    for index in range(len(mono) * SAMPLE_RATE // rate):
        position = index * (rate / SAMPLE_RATE)
        before, fraction = int(position), position % 1
        resampled.append(int(mono[before] * (1 - fraction) + mono[min(before + 1, len(mono) - 1)] * fraction))
    return resampled.tobytes(), len(mono) / rate


def transcribe(samples: bytes) -> str:
    with lock:
        decoder.start_utt()
        decoder.process_raw(samples, full_utt=True)
        decoder.end_utt()
        hypothesis = decoder.hyp()
    return hypothesis.hypstr if hypothesis else ""


def parse_form(content_type: str, body: bytes) -> dict[str, bytes]:
    """Returns the fields of a multipart/form-data body, which must include `file` and `model`."""
    head = f"content-type: {content_type}\r\n\r\n".encode()
    parts = email.parser.BytesParser(policy=email.policy.HTTP).parsebytes(head + body).iter_parts()
    form = {part.get_param("name", header="content-disposition"): part.get_payload(decode=True) for part in parts}
    if not (form.get("file") and form.get("model")):
        raise ValueError("a multipart form with the fields file and model is expected")
    return form


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def respond(self, status: int, body: bytes, content_type: str = "application/json") -> None:
        self.send_response(status)
        self.send_header("content-type", content_type)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def respond_error(self, status: int, message: str) -> None:
        self.respond(status, json.dumps({"error": {"message": message, "type": "invalid_request_error"}}).encode())

    def respond_stream(self, text: str, usage: dict[str, object]) -> None:
        self.send_response(200)
        self.send_header("content-type", "text/event-stream")
        self.send_header("transfer-encoding", "chunked")
        self.end_headers()
        deltas = [{"type": "transcript.text.delta", "delta": word} for word in re.findall(r"\S+\s*", text)]
        for event in [*deltas, {"type": "transcript.text.done", "text": text, "usage": usage}]:
            chunk = f"event: {event['type']}\ndata: {json.dumps(event)}\n\n".encode()
            self.wfile.write(b"%x\r\n%s\r\n" % (len(chunk), chunk))
            time.sleep(0.01)
        self.wfile.write(b"0\r\n\r\n")

    def read_body(self) -> bytes:
        if "chunked" not in self.headers.get("transfer-encoding", "").lower():
            return self.rfile.read(int(self.headers.get("content-length", 0)))
        body = b""
        while length := int(self.rfile.readline().split(b";")[0], 16):
            body += self.rfile.read(length)
            self.rfile.readline()
        self.rfile.readline()
        return body

    def do_GET(self) -> None:
        if self.path == "/health":
            self.respond(200, b'{"status": "ok"}')
        elif self.path == "/v1/models":
            self.respond(200, b'{"object": "list", "data": [{"id": "pocketsphinx-en-us", "object": "model"}]}')
        else:
            self.respond_error(404, f"no such route: {self.path}")

    def do_POST(self) -> None:
        body = self.read_body()
        if self.path not in ("/v1/audio/transcriptions", "/v1/audio/translations"):
            self.respond_error(404, f"no such route: {self.path}")
            return
        try:
            form = parse_form(self.headers.get("content-type", ""), body)
            samples, seconds = read_wav(form["file"])
        except (ValueError, EOFError, wave.Error) as error:
            self.respond_error(400, str(error))
            return
        text, usage = transcribe(samples), {"type": "duration", "seconds": round(seconds, 2)}
        if form.get("stream") == b"true":
            self.respond_stream(text, usage)
        elif form.get("response_format") == b"text":
            self.respond(200, f"{text}\n".encode(), "text/plain; charset=utf-8")
        else:
            self.respond(200, json.dumps({"text": text, "usage": usage}).encode())


ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
