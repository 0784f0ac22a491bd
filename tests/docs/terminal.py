"""A reader's terminal: a new directory and environment, with the gateway that was started there."""

import http.client
import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import wave
from collections.abc import Callable
from pathlib import Path

from blocks import ExampleError
from harness.checks import wait_for
from harness.processes import Process, StartError
from harness.web import Json
from services import start_imitation

TIMEOUT_S = 60
POLL_S = 0.05
# The pages' ports of the gateway, and of a server that is down.
GATEWAY_PORT, CLOSED_PORT = "8080", "9"
# The pages assume that the reader has these.
CREDENTIALS = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AZURE_OPENAI_API_KEY",
    "DEEPSEEK_API_KEY",
    "GEMINI_API_KEY",
    "LITELLM_MASTER_KEY",
    "SEARCH_KEY",
    "VENDOR_KEY",
    "VENDOR_SECOND_KEY",
    "VLLM_API_KEY",
]


def eventually(check: Callable[[], object]) -> None:
    """Repeats `check` until it raises no ExampleError."""
    wait_for("the example to work", lambda: check() is None, TIMEOUT_S, POLL_S, ignoring=ExampleError)


class Terminal:
    def __init__(self, directory: Path, shared: Path) -> None:
        """`shared` has the certificates, and the executable as `portolan`."""
        self.directory, self.shared = directory, shared
        self.processes: list[Process] = []
        self.mesh: Json = {}
        self.key = ""
        self.closed = socket.socket()
        self.closed.bind(("127.0.0.1", 0))
        self.ports = {CLOSED_PORT: str(self.closed.getsockname()[1])}
        self.environment = {name: f"sk-imitated-credential-{name}" for name in CREDENTIALS} | {
            "PATH": f"{shared}:{os.environ['PATH']}",
            "HOME": str(directory),
            "LANG": "C.UTF-8",
            "HTTPS_PROXY": f"http://127.0.0.1:{start_imitation(shared)}",
            "SSL_CERT_FILE": str(shared / "ca.pem"),
            "OPENAI_BASE_URL": f"http://127.0.0.1:{self.port('443')}/v1",
            "ANTHROPIC_BASE_URL": f"http://127.0.0.1:{self.port('443')}",
            "PORTOLAN_LISTEN": "127.0.0.1:0",
        }
        directory.mkdir()
        shutil.copy(shared / "server.key", directory / "vertex-key.pem")
        with wave.open(str(directory / "talk.wav"), "wb") as recording:
            recording.setparams((1, 2, 16000, 0, "NONE", ""))
            recording.writeframes(bytes(32000))

    def localized(self, text: str) -> str:
        """Fills in the reader's keys, and gives each local port of the page an imitation."""
        # A field `url`, as of a replica, a guard or an issuer, may be called without the proxy.
        text = re.sub(r"""(\burl: ["']?)https://[\w.:-]+""", r"\1http://127.0.0.1:443", text)
        if found := re.search(r"\b(?!https)\w+://(?!127\.0\.0\.1:\d)\S+", text):
            raise ExampleError(f"{found[0]} would bypass the imitations; use http://127.0.0.1:PORT")
        text = text.replace("export KEY=…", f"export KEY={self.key}").replace("sk-…", "sk-imitated-credential")
        return re.sub(r"(?<=127\.0\.0\.1:)\d+", lambda port: self.port(port[0]), text)

    def port(self, shown: str) -> str:
        if shown not in self.ports:
            self.ports[shown] = str(start_imitation(self.shared))
        return self.ports[shown]

    def run(self, command: str) -> str:
        """Returns the standard output. Exported variables stay set."""
        script = f"set -euo pipefail\n{self.localized(command)}\nenv -0 > .environment"
        done = subprocess.run(
            ["bash", "-c", script],
            cwd=self.directory,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding="utf-8",
            timeout=TIMEOUT_S,
            check=False,
        )
        if done.returncode != 0:
            raise ExampleError(f"exit code {done.returncode} from: {command}\n{done.stdout}{done.stderr}")
        exported = (self.directory / ".environment").read_text().split("\0")[:-1]
        self.environment = dict(entry.split("=", 1) for entry in exported if not entry.startswith("SHLVL="))
        return done.stdout

    def start(self, command: str, ready: str) -> str:
        """Runs a command in the background, and returns its output once that has `ready`."""
        log = self.directory / f"{len(self.processes)}.log"
        process = Process(["bash", "-c", f"exec {self.localized(command)}"], log, self.environment, self.directory)
        self.processes.append(process)
        try:
            process.wait_until(command, lambda: ready in process.output(), TIMEOUT_S, POLL_S)
        except (StartError, TimeoutError):
            raise ExampleError(f"{command} did not print `{ready}`:\n{process.output()}") from None
        return process.output()

    def serve(self, command: str) -> str:
        """Starts a gateway in place of the running one, and returns its output with the pages' port."""
        self.stop()
        # The reader of the quick start has only one provider's key.
        unset = "env -u DEEPSEEK_API_KEY -u GEMINI_API_KEY " if command == "portolan serve" else ""
        printed = self.start(unset + command, "Console")
        if key := re.search(r"Key: (\S+) \(shown", printed):
            self.key = key[1]
        named = re.search(r"--data (\S+)", command)
        data = self.directory / (named[1] if named else "portolan-data")
        self.mesh = json.loads((data / "mesh.json").read_text())
        self.ports[GATEWAY_PORT] = self.mesh["url"].rpartition(":")[2]
        return printed.replace(self.mesh["url"], f"http://127.0.0.1:{GATEWAY_PORT}")

    def check_propagated(self) -> None:
        """Fails until the edge has every change. A script, unlike a reader, could be faster than that."""
        credentials = self.directory / self.mesh["operator"]
        tls = ssl.create_default_context(cafile=credentials / "ca.pem")
        tls.check_hostname = False
        tls.load_cert_chain(credentials / "node.pem", credentials / "node.key")
        admin = http.client.HTTPSConnection(self.mesh["admin"][0], context=tls, timeout=TIMEOUT_S)
        admin.request("GET", "/v1/propagation")
        state = json.load(admin.getresponse())
        admin.close()
        if [edge["applied"] for edge in state.get("edges", [])] != [True]:
            raise ExampleError(f"the edge lacks a change: {state}")

    def stop(self) -> None:
        for process in self.processes:
            process.stop(signal.SIGKILL)
