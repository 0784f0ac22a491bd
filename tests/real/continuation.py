"""Runs the commands, the configuration and the client of examples/continuation.md, on free ports.

Each stream's replica is killed with SIGKILL. The expected token counts come from llama.cpp itself: its usage for the
same request without an interruption, and its tokenization of the received text, which repeated or missing text would
change. The two answers may differ after the seam, because a prefill is rounded differently from single tokens.
"""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import anthropic
import openai
from google import genai

from harness.checks import wait_for
from harness.processes import Process, free_port
from harness.web import fetch, is_ok

PROMPT = "Tell me a long story about a lighthouse."
OPENING = "Once upon a time, in an old lighthouse, there"
MAX_TOKENS = 40
CHARACTERS_BEFORE_KILL = 20
NANO_USD_PER_TOKEN = (1_000, 4_000)
MARK = "portolan_continuation"


@dataclass
class Answer:
    """What a client has read of a stream, apart from its text."""

    ids: set[str] = field(default_factory=set)
    usages: list[tuple[int, int]] = field(default_factory=list)
    marks: int = 0


class Page:
    """The page's processes."""

    def __init__(self, text: str, directory: Path) -> None:
        ports = {port: str(free_port()) for port in ("8080", "8081", "8082")}
        text = re.sub(r"\b808[012]\b", lambda found: ports[found[0]], text)
        replicas, configuration, self.serve, self.client = re.findall(r"```\w+\n(.*?)```", text, re.DOTALL)
        self.directory = directory
        self.metrics_address = f"127.0.0.1:{free_port()}"
        self.gateway, *urls = (f"http://127.0.0.1:{port}" for port in ports.values())
        self.commands = dict(zip(urls, replicas.splitlines(), strict=True))
        self.key = re.findall(r"secret: ([\w-]+)", configuration)[0]
        self.processes: dict[str, Process] = {}
        (directory / "portolan.yaml").write_text(configuration)

    def run(self, url: str, command: str) -> None:
        words = [
            os.environ["PORTOLAN"] if word == "portolan" else os.path.expandvars(word) for word in shlex.split(command)
        ]
        self.processes[url] = Process(words, self.directory / "log", cwd=self.directory)

    def start(self) -> None:
        """Starts whatever does not run, and waits until the gateway can use both replicas."""
        for url, command in self.commands.items():
            if url not in self.processes:
                self.run(url, command)
        for url in self.commands:
            self.processes[url].wait_until("a replica", partial(is_ok, f"{url}/health"))
        if self.gateway not in self.processes:
            self.run(self.gateway, f"{self.serve} --metrics-listen {self.metrics_address}")
        self.processes[self.gateway].wait_until("the gateway", lambda: is_ok(f"{self.gateway}/readyz"))
        wait_for("both replicas in service", lambda: "portolan_upstreams_out 0" in self.metrics(), 120)

    def metrics(self) -> str:
        return fetch(f"http://{self.metrics_address}/metrics").text

    def kill_busy_replica(self) -> None:
        busy = [url for url in self.commands if any(slot["is_processing"] for slot in fetch(f"{url}/slots").json())]
        self.processes.pop(busy[0]).stop(signal.SIGKILL)

    def stop(self) -> None:
        for process in self.processes.values():
            process.stop()

    def count_tokens(self, text: str) -> int:
        survivor = next(url for url in self.commands if url in self.processes)
        return len(fetch(f"{survivor}/tokenize", {"content": text}).json()["tokens"])

    def continuations(self) -> int:
        series = r'portolan_continuations_total\{model="chat",result="continued"\} (\d+)'
        return sum(map(int, re.findall(series, self.metrics())))

    def receipts(self) -> list[dict[str, Any]]:
        command = [os.environ["PORTOLAN"], "receipts", "--since", "1h", "--json", "--mesh", "data"]
        listed = subprocess.run(command, cwd=self.directory, capture_output=True, check=True).stdout
        return sorted(json.loads(listed)["receipts"], key=lambda receipt: receipt["at"])

    def uninterrupted(self, is_chat: bool) -> tuple[str, tuple[int, int]]:
        """A replica's own text and token counts."""
        path, body = (
            ("chat/completions", {"messages": [{"role": "user", "content": PROMPT}]})
            if is_chat
            else ("completions", {"prompt": OPENING})
        )
        replica = next(iter(self.commands))
        answer = fetch(f"{replica}/v1/{path}", {**body, "max_tokens": MAX_TOKENS, "temperature": 0}).json()
        choice, usage = answer["choices"][0], answer["usage"]
        return choice["message"]["content"] if is_chat else choice["text"], (
            usage["prompt_tokens"],
            usage["completion_tokens"],
        )


def page_client(page: Page, answer: Answer) -> Iterator[str]:
    with subprocess.Popen([sys.executable, "-c", page.client], stdout=subprocess.PIPE, bufsize=0) as client:
        assert client.stdout is not None
        while printed := client.stdout.read(4096).decode():
            answer.marks += printed.count("[continued]")
            yield printed.replace("[continued]", "")
    assert client.returncode == 0


def openai_chat(page: Page, answer: Answer) -> Iterator[str]:
    client = openai.OpenAI(base_url=f"{page.gateway}/v1", api_key=page.key, max_retries=0)
    with client.chat.completions.stream(
        model="chat",
        messages=[{"role": "user", "content": PROMPT}],
        max_tokens=MAX_TOKENS,
        temperature=0,
        stream_options={"include_usage": True},
    ) as stream:
        for event in stream:
            if event.type == "chunk":
                answer.ids.add(event.chunk.id)
                answer.marks += MARK in (event.chunk.model_extra or {})
                answer.usages += [
                    (usage.prompt_tokens, usage.completion_tokens) for usage in [event.chunk.usage] if usage
                ]
            elif event.type == "content.delta":
                yield event.delta
        assert stream.current_completion_snapshot.choices[0].message.role == "assistant"


def openai_completions(page: Page, answer: Answer) -> Iterator[str]:
    client = openai.OpenAI(base_url=f"{page.gateway}/v1", api_key=page.key, max_retries=0)
    for chunk in client.completions.create(
        model="chat",
        prompt=OPENING,
        max_tokens=MAX_TOKENS,
        temperature=0,
        stream=True,
        stream_options={"include_usage": True},
    ):
        answer.ids.add(chunk.id)
        answer.marks += MARK in (chunk.model_extra or {})
        answer.usages += [(usage.prompt_tokens, usage.completion_tokens) for usage in [chunk.usage] if usage]
        yield from (choice.text for choice in chunk.choices)


def openai_responses(page: Page, answer: Answer) -> Iterator[str]:
    client = openai.OpenAI(base_url=f"{page.gateway}/v1", api_key=page.key, max_retries=0)
    with client.responses.stream(model="chat", input=PROMPT, max_output_tokens=MAX_TOKENS, temperature=0) as stream:
        for number, event in enumerate(stream):
            assert event.sequence_number == number
            if event.type == "response.output_text.delta":
                yield event.delta
            elif (
                event.type == "response.created"
                or event.type == "response.completed"
                or event.type == "response.incomplete"
            ):
                answer.ids.add(event.response.id)
                answer.usages += [
                    (usage.input_tokens, usage.output_tokens) for usage in [event.response.usage] if usage
                ]


def anthropic_messages(page: Page, answer: Answer) -> Iterator[str]:
    client = anthropic.Anthropic(base_url=page.gateway, api_key=page.key, max_retries=0)
    with client.messages.stream(
        model="chat",
        messages=[{"role": "user", "content": PROMPT}],
        max_tokens=MAX_TOKENS,
        extra_body={"temperature": 0},
    ) as stream:
        for event in stream:
            answer.marks += MARK in (event.model_extra or {})
            if event.type == "text":
                yield event.text
        message = stream.get_final_message()
    assert len(message.content) == 1
    usage = message.usage
    answer.ids.add(message.id)
    answer.usages.append((usage.input_tokens + (usage.cache_read_input_tokens or 0), usage.output_tokens))


def gemini(page: Page, answer: Answer) -> Iterator[str]:
    client = genai.Client(api_key=page.key, http_options={"base_url": page.gateway})
    for chunk in client.models.generate_content_stream(
        model="chat", contents=PROMPT, config={"max_output_tokens": MAX_TOKENS, "temperature": 0}
    ):
        answer.ids.add(chunk.response_id or "")
        answer.usages += [
            (usage.prompt_token_count or 0, usage.candidates_token_count or 0)
            for usage in [chunk.usage_metadata]
            if usage
        ]
        yield chunk.text or ""


Client = Callable[[Page, Answer], Iterator[str]]
# The stream helper of the Responses API and Google's SDK rebuild their events without unknown fields.
SHOWS_NO_MARK: list[Client] = [openai_responses, gemini]


def check(page: Page, client: Client, number: int, expected: tuple[str, tuple[int, int]]) -> bool:
    page.start()
    answer, received, before = Answer(), "", page.continuations()
    for delta in client(page, answer):
        if len(received) < CHARACTERS_BEFORE_KILL <= len(received + delta):
            page.kill_busy_replica()
        received += delta
    wait_for("the receipt", lambda: len(page.receipts()) >= number)
    receipt, (text, tokens) = page.receipts()[-1], expected
    comparisons: dict[str, tuple[object, object]] = {
        "continuations": (page.continuations() - before, 1),
        "start": (received[:CHARACTERS_BEFORE_KILL], text[:CHARACTERS_BEFORE_KILL]),
        f"tokens of {received!r}": (page.count_tokens(received), tokens[1]),
        "receipt": ((receipt["input"], receipt["output"]), tokens),
        "cost": (receipt["cost"], sum(count * price for count, price in zip(tokens, NANO_USD_PER_TOKEN, strict=True))),
        "receipts": (len(page.receipts()), number),
    }
    if client is not page_client:
        comparisons |= {"ids": (len(answer.ids), 1), "usage": (answer.usages, [tokens])}
    if client not in SHOWS_NO_MARK:
        comparisons["marks"] = (answer.marks, 1)
    wrong = [
        f"{name}: {found!r}, expected {wanted!r}" for name, (found, wanted) in comparisons.items() if found != wanted
    ]
    print("FAIL" if wrong else "PASS", client.__name__, *wrong, flush=True)
    return not wrong


def main() -> int:
    with tempfile.TemporaryDirectory() as directory:
        page = Page(Path(sys.argv[1]).read_text(), Path(directory))
        try:
            page.start()
            chat, completion = page.uninterrupted(is_chat=True), page.uninterrupted(is_chat=False)
            clients: list[Client] = [
                page_client,
                openai_chat,
                openai_completions,
                openai_responses,
                anthropic_messages,
                gemini,
            ]
            passed = [
                check(page, client, number, completion if client is openai_completions else chat)
                for number, client in enumerate(clients, 1)
            ]
        finally:
            page.stop()
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
