"""OpenAI's SDK at what the kit's checks do not reach. Run by matrix.sh, which serves the models that are named here."""
import array
import base64
import json
import os
import struct
import time
import wave

from check import AUDIO, AUDIO_MODEL, BASE_URL, KEY, MODEL, check, main, need

import openai

client = openai.OpenAI(base_url=BASE_URL + "/v1", api_key=KEY, timeout=60, max_retries=0)


def both_ways(model, text):
    """What a model says to a text, which must be the same whole and as a stream."""
    call = {"model": model, "messages": [{"role": "user", "content": text}]}
    whole = client.chat.completions.create(**call).choices[0].message.content
    streamed = "".join(chunk.choices[0].delta.content or "" for chunk in client.chat.completions.create(**call, stream=True))
    need(whole == streamed, (model, whole, streamed))
    return whole


def refused(call):
    try:
        call()
    except openai.BadRequestError as error:
        return error.message
    raise AssertionError("it was answered")


@check
def completions():
    call = {"model": MODEL, "prompt": "The sea is", "max_tokens": 6, "temperature": 0}
    need(client.completions.create(**call).usage.completion_tokens == 6, "usage")
    chunks = [chunk.choices[0] for chunk in client.completions.create(**call, stream=True)]
    need(chunks[0].text and chunks[-1].finish_reason == "length", chunks)


@check
def batch():
    path, ask = "/v1/chat/completions", {"max_tokens": 4, "messages": [{"role": "user", "content": "Say hello."}]}
    models = {"a": MODEL, "b": "no-such-model", "c": MODEL}
    lines = [json.dumps({"custom_id": name, "method": "POST", "url": path, "body": {**ask, "model": model}}) for name, model in models.items()]
    file = client.files.create(file=("calls.jsonl", "\n".join(lines).encode()), purpose="batch")
    job = client.batches.create(input_file_id=file.id, endpoint=path, completion_window="24h")
    for _look in range(600):
        if (job := client.batches.retrieve(job.id)).status == "completed":
            break
        time.sleep(0.1)
    results = [json.loads(line) for name in (job.output_file_id, job.error_file_id) for line in client.files.content(name).text.splitlines()]
    need({one["custom_id"]: one["response"]["status_code"] for one in results} == {"a": 200, "b": 404, "c": 200}, results)
    need(file.id in [one.id for one in client.files.list(limit=1)] and client.files.delete(file.id).deleted, "the file")


@check
def float_stereo():
    """The server reads 16 bits only."""
    with wave.open(AUDIO) as sound:
        rate, samples = sound.getframerate(), array.array("h", sound.readframes(sound.getnframes()))
    data = array.array("f", (sample / 32768 for sample in samples for _channel in "lr")).tobytes()
    file = struct.pack("<4sI8sIHHIIHH4sI", b"RIFF", 36 + len(data), b"WAVEfmt ", 16, 3, 2, rate, rate * 8, 8, 32, b"data", len(data)) + data
    text = client.audio.translations.create(model=AUDIO_MODEL, file=("a.wav", file), response_format="text")
    need("two three four" in text, text)
    need("ffmpeg" in refused(lambda: client.audio.transcriptions.create(model=AUDIO_MODEL, file=("a.wav", file[:-100]))), "the mend")


@check
def triton_chat():
    for model in ("decoupled", "generated"):
        need("three two one" in both_ways(model, "one two three"), model)


@check
def transports():
    for model in ("by-ws", "by-tcp", "by-zmq", "by-http"):
        need(both_ways(model, "Köln\n" * 60) == "Köln\n" * 60, model)
        need("no such turn" in refused(lambda: both_ways(model, "wrong")), model)


@check
def realtime():
    with client.realtime.connect(model="live", websocket_connection_options={"proxy": None}) as session:
        need(session.recv().session.model == "live", "the model")
        for _turn in range(2):
            session.response.create()
        kinds = [session.recv().type for _event in range(6)]
    need(kinds == ["response.created", "response.output_text.delta", "response.done"] * 2, kinds)


@check
def media():
    images = [os.urandom(700_000) for _image in range(2)]
    edited = client.images.edit(model="media", prompt="bluer", image=[("a.png", image) for image in images])
    need(base64.b64decode(edited.data[0].b64_json) == b"".join(images), "the images")
    need([event.b64_json for event in client.images.generate(model="media", prompt="a boat", stream=True)] == ["bmV3"], "the stream")
    need(client.audio.speech.create(model="media", voice="alloy", input="ahoy").content == b"ahoy" * 100_000, "the speech")
    need(client.moderations.create(model="media", input="ahoy").results[0].flagged, "the verdict")


main("own")
