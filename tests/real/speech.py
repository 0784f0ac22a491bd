"""Runs the configuration, commands and client of examples/speech.md, then checks formats, billing and batching.

Usage: speech.py PAGE MODEL_REPOSITORY
"""

import hashlib
import io
import json
import math
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
import wave
from concurrent.futures import ThreadPoolExecutor
from decimal import Decimal
from pathlib import Path

import httpx2
import openai

from harness.checks import Verdicts
from harness.figures import figure
from harness.processes import Process, free_port
from harness.web import is_ok

SPEECH = '<speak>one two three four five <break time="1500ms"/> six seven eight nine</speak>'
DOLLARS_PER_SECOND = Decimal("0.0001")
LARGE_BYTES = 24 << 20
CLIENTS = 16

# The page's numeric model without batching, and a model that takes any file.
MORE_MODELS = """models:
  - name: scale-alone
    upstream_model: scale
    dialect: triton-grpc
    price: {input: 0}
    schema: {inputs: [{name: VALUES, datatype: FP32, shape: [-1, -1]}, {name: FACTOR, datatype: FP32, shape: [-1, 1]}]}
    tensors: {inputs: {VALUES: {parameter: values}, FACTOR: {parameter: factor}}}
    replicas: [{name: a, region: local, url: "grpc://127.0.0.1:8001"}]
  - name: digest
    dialect: triton-grpc
    price: {input: 0}
    schema: {inputs: [{name: FILE, datatype: BYTES, shape: [1]}]}
    tensors: {inputs: {FILE: bytes}}
    replicas: [{name: a, region: local, url: "grpc://127.0.0.1:8001"}]
"""

verdicts = Verdicts()
check = verdicts.check


class Page:
    """The page's blocks and processes. It works in the current directory."""

    def __init__(self, text: str) -> None:
        self.ports = {port: str(free_port()) for port in ("8000", "8001", "8080", "8081", "9090")}
        text = re.sub(r":(80[08][01])\b", self.moved, text.replace("\nmodels:\n", f"\n{MORE_MODELS}", 1))
        configuration, self.serve, self.program, self.commands = re.findall(r"```\w+\n(.*?)```", text, re.DOTALL)
        Path("portolan.yaml").write_text(configuration)
        key = re.findall(r"secret: ([\w-]+)", configuration)[0]
        self.http = httpx2.Client(base_url=self.url("8080"), headers={"authorization": f"Bearer {key}"}, timeout=120)
        self.sdk = openai.OpenAI(base_url=self.url("8080") + "/v1", api_key=key, max_retries=0)
        self.processes: list[Process] = []

    def moved(self, found: re.Match[str]) -> str:
        return ":" + self.ports[found[1]]

    def url(self, port: str) -> str:
        return f"http://127.0.0.1:{self.ports[port]}"

    def start(self, command: str, ready: str) -> None:
        process = Process(shlex.split(os.path.expandvars(command)), Path("log"))
        self.processes.append(process)
        process.wait_until(command, lambda: is_ok(ready))

    def start_all(self) -> None:
        self.start(
            "$TRITON/bin/tritonserver --model-repository models --backend-directory $TRITON/backends"
            " --cache-directory $TRITON/caches --disable-auto-complete-config --allow-metrics=false"
            f" --http-address 127.0.0.1 --http-port {self.ports['8000']} --exit-timeout-secs 5"
            f" --grpc-address 127.0.0.1 --grpc-port {self.ports['8001']}"
            " --backend-config python,shm-default-byte-size=4194304",
            self.url("8000") + "/v2/health/ready",
        )
        self.start(
            f"llama-server --host 127.0.0.1 --port {self.ports['8081']} --threads 1 --parallel 4 --offline --no-webui"
            " --model $EMBEDDINGS --embeddings --ctx-size 2048 --batch-size 512 --ubatch-size 512",
            self.url("8081") + "/health",
        )
        serve = self.serve.replace("portolan ", "$PORTOLAN ", 1)
        self.start(f"{serve} --metrics-listen 127.0.0.1:{self.ports['9090']}", self.url("8080") + "/readyz")

    def stop(self) -> None:
        for process in self.processes:
            process.stop()

    def batches(self) -> int:
        page = self.http.get(self.url("9090") + "/metrics").text
        return int(re.findall(r"portolan_micro_batch_calls_count (\d+)", page)[0])

    def peak_memory(self) -> int:
        status = Path(f"/proc/{self.processes[-1].pid}/status").read_text()
        return int(re.findall(r"VmHWM:\s+(\d+)", status)[0]) * 1024


def run(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def record() -> float:
    """Writes talk.wav (22.05 kHz) and talk.mp3 (44.1 kHz, variable bit rate, tagged). Returns the duration."""
    run("espeak-ng", "-m", "-v", "en-us", "-s", "120", "-w", "talk.wav", SPEECH)
    run("lame", "--quiet", "-V", "2", "--resample", "44.1", "--add-id3v2", "--tt", "Numbers", "talk.wav", "talk.mp3")
    with wave.open("talk.wav") as audio:
        return float(audio.getnframes() / audio.getframerate())


def check_page(page: Page) -> None:
    printed = run(sys.executable, "-c", page.program)
    check("the page's program", len(printed.splitlines()) >= 2 and "three" in printed, repr(printed))
    scaled, *heard = run("bash", "-ec", page.commands.replace("curl ", "curl -w '\\n' ")).splitlines()
    check("the page's JSON request", scaled == '{"model":"scale","outputs":{"scaled":[10.0,25.0]}}', scaled)
    for name, line in zip(("raw body", "form"), heard, strict=True):
        check(f"the page's {name}", "three" in " ".join(json.loads(line)["outputs"]["segment_text"]), line)


def check_transcripts(page: Page, duration: float) -> None:
    transcriptions = page.sdk.audio.transcriptions
    for name in ("talk.wav", "talk.mp3"):
        raw = transcriptions.with_raw_response.create(model="sphinx", file=Path(name), response_format="verbose_json")
        verbose = openai.types.audio.TranscriptionVerbose.model_validate_json(raw.text)
        first, *_, last = verbose.segments or []
        check(f"{name}: segments", first.end + 1 < last.start < last.end <= duration, verbose.text)
        check(f"{name}: duration", abs(verbose.duration - duration) < 0.01, verbose.duration)
        cost = Decimal(raw.headers["x-portolan-cost"])
        check(f"{name}: cost", cost == math.ceil(duration) * DOLLARS_PER_SECOND, cost)
    file = Path("talk.mp3")
    text = transcriptions.create(model="sphinx", file=file).text
    check("json", "three four" in text, text)
    text = transcriptions.create(model="sphinx", file=file, response_format="text")
    check("text", bool(re.fullmatch(r"[a-z' ]*three[a-z' ]*\n", text)), repr(text))
    cue = r"00:00:0\d[,]\d{3} --> 00:00:0\d[,]\d{3}\n[a-z' ]+\n\n"
    text = transcriptions.create(model="sphinx", file=file, response_format="srt")
    check("srt", bool(re.fullmatch(rf"(\d\n{cue}){{2,}}", text)), repr(text))
    text = transcriptions.create(model="sphinx", file=file, response_format="vtt")
    check("vtt", bool(re.fullmatch(rf"WEBVTT\n\n({cue.replace('[,]', '[.]')}){{2,}}", text)), repr(text))
    events = [event.type for event in transcriptions.create(model="sphinx", file=file, stream=True)]
    check("stream", events == ["transcript.text.delta", "transcript.text.done"], events)
    silence = io.BytesIO()
    with wave.open(silence, "wb") as audio:
        audio.setparams((2, 3, 48000, 0, "NONE", ""))
        audio.writeframes(bytes(6 * 480))
    text = transcriptions.create(model="sphinx", file=("silence.wav", silence.getvalue())).text
    check("silence in 24-bit stereo", not text, repr(text))
    broken = {"file": ("talk.mp3", file.read_bytes()[:9000])}
    refused = page.http.post("/v1/audio/transcriptions", data={"model": "sphinx"}, files=broken)
    check("truncated MP3", refused.status_code == 400 and "truncated" in refused.text, refused.text)


def check_large_input(page: Page) -> None:
    data, before = os.urandom(LARGE_BYTES), page.peak_memory()
    answer = page.http.post("/v1/infer?model=digest", content=data)
    check("large input", answer.json().get("outputs") == {"SHA256": [hashlib.sha256(data).hexdigest()]}, answer.text)
    grown = page.peak_memory() - before
    check("large input: memory", grown < LARGE_BYTES // 2, f"{grown >> 10} KiB more for {LARGE_BYTES >> 10} KiB")


def check_embeddings(page: Page) -> None:
    texts = [f"sentence {number} " + "about the sea " * (number % 5) for number in range(2 * CLIENTS)]
    direct = openai.OpenAI(base_url=page.url("8081") + "/v1", api_key="none")
    alone = [direct.embeddings.create(model="vectors", input=text) for text in texts]
    before = page.batches()
    with ThreadPoolExecutor(CLIENTS) as pool:
        batched = list(pool.map(lambda text: page.sdk.embeddings.create(model="vectors", input=text), texts))
    check("embeddings are batched", page.batches() > before, f"{page.batches() - before} batches")
    nearest = [
        min(range(len(texts)), key=lambda at: math.dist(alone[at].data[0].embedding, one.data[0].embedding))
        for one in batched
    ]
    check("each request gets its own vector", nearest == list(range(len(texts))), len(nearest))
    sums = [sum(one.usage.prompt_tokens for one in answers) for answers in (alone, batched)]
    check("the shares sum to llama.cpp's count", sums[0] == sums[1], sums)


def check_throughput(page: Page) -> None:
    def scale(model: str, value: int, factor: int = 2) -> httpx2.Response:
        return page.http.post("/v1/infer", json={"model": model, "parameters": {"values": [value], "factor": factor}})

    def rate(model: str) -> float:
        before, began, values = page.batches(), time.monotonic(), range(6 * CLIENTS)
        with ThreadPoolExecutor(CLIENTS) as pool:
            answers = list(pool.map(lambda value: scale(model, value).raise_for_status(), values))
        took = time.monotonic() - began
        own = all(f"[{2 * value}.0]" in answer.text for value, answer in zip(values, answers, strict=True))
        check(f"{model}: each request gets its own row", own, f"{page.batches() - before} batches")
        return len(answers) / took

    alone, batched = rate("scale-alone"), rate("scale")
    figure("throughput with batching", batched / alone, "times", ">=", 2, f"{alone:.0f}/s alone")
    with ThreadPoolExecutor(CLIENTS) as pool:
        *good, bad = pool.map(lambda factor: scale("scale", 700 + factor, factor), reversed(range(CLIENTS)))
    is_isolated = all(one.is_success for one in good) and bad.status_code == 400 and "[[700.0]]" in bad.text
    check("one bad request fails alone", is_isolated, bad.text)


def check_verification() -> None:
    for model in ("sphinx", "scale", "vectors"):
        command = [os.environ["PORTOLAN"], "models", "verify", model, "--mesh", "data"]
        done = subprocess.run(command, check=False, stdout=subprocess.PIPE, text=True)
        passed = done.returncode == 0
        check(f"{model}: verification", passed, done.stdout.splitlines()[-1] if passed else done.stdout)


def main() -> None:
    text, repository = Path(sys.argv[1]).read_text(), Path(sys.argv[2]).resolve()
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        shutil.copytree(repository, "models")
        page, duration = Page(text), record()
        try:
            page.start_all()
            check_page(page)
            check_transcripts(page, duration)
            check_large_input(page)
            check_embeddings(page)
            check_throughput(page)
            check_verification()
        finally:
            page.stop()
    verdicts.finish()


if __name__ == "__main__":
    main()
