"""The rows of the matrix: how each client is configured and run."""

import json
import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import pages
import tasks
from imitations.anthropic import Anthropic
from imitations.gemini import Gemini
from imitations.openai import OpenAi
from imitations.script import Json
from imitations.service import Service

TIMEOUT_S = 180
NODE = Path(os.environ["REAL_HOME"]) / "node-agents"
PROGRAMS = Path(__file__).resolve().parent / "programs"
INHERITED = ("PATH", "LANG", "DO_NOT_TRACK", "PYTHONPYCACHEPREFIX")


@dataclass(frozen=True)
class Client:
    # The client's section of the guide.
    heading: str
    # The prompt is appended.
    command: list[str]
    reader: tasks.Reader
    # The imitation and model with which the client runs without a gateway.
    native: tuple[type[Service], str]
    # How the requested name begins. Some clients change their requests with it.
    model_prefix: str = pages.MODEL
    # These turn off telemetry, update checks and questions. `settings` are added to the page's JSON file.
    environment: dict[str, str] = field(default_factory=dict)
    settings: Json = field(default_factory=dict)
    marks_cache: bool = False
    # These let the client change files.
    edit_options: tuple[str, ...] = ()
    prompt: str = tasks.PROMPT

    def run(self, directory: Path, url: str, key: str, model: str) -> subprocess.CompletedProcess[str]:
        """Runs in `directory`/work with the settings of the client's page, and a new home directory."""

        def filled(text: str) -> str:
            return text.replace(pages.MODEL, model).replace(pages.URL, url).replace(pages.KEY, key)

        home = directory / "home"
        home.mkdir()
        (directory / "tmp").mkdir()
        environment = {name: os.environ[name] for name in INHERITED} | self.environment
        environment |= {"HOME": str(home), "TMPDIR": str(directory / "tmp")}
        for block in pages.blocks_of("clients.md", self.heading):
            if block.language == "sh":
                environment |= dict(re.findall(r"^export (\w+)=(\S+)$", filled(block.text), re.MULTILINE))
            elif block.path:
                path, text = home / block.path.removeprefix("~/"), filled(block.text)
                path.parent.mkdir(parents=True)
                path.write_text(json.dumps(json.loads(text) | self.settings) if self.settings else text)
            elif block.text not in Path(self.command[1]).read_text():
                raise ValueError(f"the code under {self.heading} is not that of {self.command[1]}")
        command = [model if argument == pages.MODEL else argument for argument in self.command]
        return run_bounded([*command, self.prompt], directory, environment)


def run_bounded(command: list[str], directory: Path, environment: dict[str, str]) -> subprocess.CompletedProcess[str]:
    """Ends the command and its children after TIMEOUT_S at the latest."""
    with (directory / "stdout").open("w") as stdout, (directory / "stderr").open("w") as stderr:
        process = subprocess.Popen(
            command,
            cwd=directory / "work",
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=stdout,
            stderr=stderr,
            start_new_session=True,
        )
    with suppress(subprocess.TimeoutExpired):
        process.wait(TIMEOUT_S)
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    output = ((directory / name).read_text() for name in ("stdout", "stderr"))
    return subprocess.CompletedProcess(command, process.wait(), *output)


def codex(reader: tasks.Reader, model_prefix: str, native_model: str) -> Client:
    command = [str(NODE / "node_modules/.bin/codex"), "exec", "--skip-git-repo-check", "--sandbox", "workspace-write"]
    for setting in ("analytics.enabled", "feedback.enabled", "check_for_update_on_startup", "features.plugins"):
        command += ["--config", f"{setting}=false"]
    # Each sandbox would create and remove mount points in /tmp, and so race with those of parallel runs.
    command += ["--config", "sandbox_workspace_write.exclude_slash_tmp=true"]
    return Client("Codex", command, reader, (OpenAi, native_model), model_prefix)


def claude_code(model_prefix: str, native_model: str) -> Client:
    command = [str(NODE / "node_modules/@anthropic-ai/claude-code-linux-x64/claude"), "--print"]
    quiet = dict.fromkeys(["CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC", "DISABLE_TELEMETRY", "DISABLE_AUTOUPDATER"], "1")
    native, reader, edits = (Anthropic, native_model), tasks.file_tool("Read"), ("--permission-mode", "acceptEdits")
    return Client("Claude Code", command, reader, native, model_prefix, quiet, marks_cache=True, edit_options=edits)


def sdk(heading: str, *command: str | Path) -> Client:
    arguments, reader = [*map(str, command), pages.MODEL], tasks.file_tool("read_file")
    return Client(heading, arguments, reader, (OpenAi, "gpt-5-mini"))


GEMINI_SETTINGS = {
    "general": {"enableAutoUpdate": False, "enableAutoUpdateNotification": False},
    "privacy": {"usageStatisticsEnabled": False},
    "telemetry": {"enabled": False},
}
CLIENTS = {
    "codex": codex(tasks.shell, pages.MODEL, "gpt-5-mini"),
    "codex-patch": codex(tasks.patch_and_shell, "gpt-5.5", "gpt-5.5"),
    "codex-exec": codex(tasks.javascript, "gpt-5.6-sol", "gpt-5.6-sol"),
    "claude-code": claude_code(pages.MODEL, "claude-sonnet-4-5"),
    "claude-code-opus": claude_code("claude-opus-4-8", "claude-opus-4-8"),
    "gemini-cli": Client(
        "Gemini CLI",
        [str(NODE / "node_modules/.bin/gemini"), "--prompt"],
        tasks.file_tool("read_file"),
        (Gemini, "gemini-3.1-pro-preview"),
        environment={"GEMINI_CLI_TRUST_WORKSPACE": "true", "GEMINI_CLI_NO_RELAUNCH": "true"},
        settings=GEMINI_SETTINGS,
    ),
    "openai-agents": sdk("OpenAI Agents SDK", sys.executable, PROGRAMS / "openai_agents.py"),
    "vercel-ai": sdk("Vercel AI SDK", "node", NODE / "vercel-ai.mjs"),
    "langchain": sdk("LangChain", sys.executable, PROGRAMS / "langchain_agent.py", "responses"),
    "langchain-chat": sdk("LangChain", sys.executable, PROGRAMS / "langchain_agent.py", "chat"),
}
