"""OpenAI's transcription and translation API over PocketSphinx. It accepts 16-bit PCM WAV files only.

Responses are JSON, plain text (response_format=text) or server-sent events (stream=true).

Usage: stt_server.py PORT
"""

import array
import email.parser
import email.policy
import io
import re
import sys
import threading
import time
import wave
from collections.abc import Iterator

from pocketsphinx import Decoder

from harness.web import Json, Request, Response, Server, Stream, event, json_response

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


def error_response(status: int, message: str) -> Response:
    return json_response({"error": {"message": message, "type": "invalid_request_error"}}, status)


def events(text: str, usage: Json) -> Iterator[bytes]:
    deltas: list[Json] = [{"type": "transcript.text.delta", "delta": word} for word in re.findall(r"\S+\s*", text)]
    for data in [*deltas, {"type": "transcript.text.done", "text": text, "usage": usage}]:
        yield event(data, data["type"])
        time.sleep(0.01)


def respond_with_text(request: Request) -> Response | Stream:
    try:
        form = parse_form(request.headers.get("content-type", ""), request.body)
        samples, seconds = read_wav(form["file"])
    except (ValueError, EOFError, wave.Error) as error:
        return error_response(400, str(error))
    text = transcribe(samples)
    usage = {"type": "duration", "seconds": round(seconds, 2)}
    if form.get("stream") == b"true":
        return Stream(events(text, usage))
    if form.get("response_format") == b"text":
        return Response(200, f"{text}\n".encode(), {"content-type": "text/plain; charset=utf-8"})
    return json_response({"text": text, "usage": usage})


def handle(request: Request) -> Response | Stream:
    match request.method, request.path:
        case "GET", "/health":
            return json_response({"status": "ok"})
        case "GET", "/v1/models":
            return json_response({"object": "list", "data": [{"id": "pocketsphinx-en-us", "object": "model"}]})
        case "POST", "/v1/audio/transcriptions" | "/v1/audio/translations":
            return respond_with_text(request)
    return error_response(404, f"no such route: {request.path}")


Server(handle, ("GET", "POST"), port=int(sys.argv[1])).join()
