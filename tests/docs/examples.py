#!/usr/bin/env python3
"""Runs the examples of docs/start and docs/guides, each page on a new gateway of the quick start.

    PORTOLAN=target/debug/portolan tests/docs/examples.py [PAGE...]

It needs curl, jq, openssl, and a Python with tests/bench/requirements.txt. A block is treated by its language:

    yaml        If its first line is `# NAME.yaml`, it is saved for a later command. Otherwise it is applied.
    sh, python  It is run and must succeed. Unless its output is shown, so must each request of curl.
    text        Lines that the last command before it must print, in this order. `…` stands for any text.

Unless a section sends a request after its YAML, every model, group and route that the YAML names gets one.
Any other block is an error. A comment on the line before a block changes its treatment:

    <!-- repeat -->           Its last command is repeated until it prints the output.
    <!-- not run: REASON -->  Only its syntax and portolan's options are checked. It is listed in the report.
"""

import ast
import json
import os
import re
import shlex
import subprocess
import sys
import tempfile
import tomllib
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

from blocks import Block, ExampleError, commands, missing_line, sections
from services import ANSWER, issue_certificates
from terminal import Terminal, eventually

DOCS = Path(__file__).resolve().parents[2] / "docs"
QUICK_START = DOCS / "start/quick-start.md"
RUN_PAGES = ("start/**/*.md", "guides/**/*.md", "operate/git.md", "operate/incidents.md")
# These commands change nothing, and what they read arrives shortly after a request or a change.
REPORT = re.compile(
    r"portolan (usage|budgets( list)?$|explain|requests (list|content show)|mcp tools|routes rollout status)"
)
STRICT_CURL = 'curl() { command curl -sS --fail-with-body "$@"; }\n'
HEADERS = '-H "content-type: application/json" -H "authorization: Bearer ${TEAM_KEY:-$KEY}"'


class PageRun:
    def __init__(self, terminal: Terminal) -> None:
        self.terminal = terminal
        self.line = 0
        self.report: list[str] = []

    def run_section(self, section: list[Block]) -> None:
        untried = ""
        for index, block in enumerate(section):
            self.line = block.line
            if not block.is_run:
                self.check_syntax(block)
                self.report.append(f"line {block.line} {block.directive}")
            elif block.directive not in ("", "repeat"):
                raise ExampleError(f"unknown directive `{block.directive}`")
            elif block.language == "yaml":
                self.load(block.text, section[index + 1 :])
                untried += block.text
            elif block.language == "python":
                self.execute(shlex.join([sys.executable, "-c", block.text]), block.output)
            elif block.language == "sh":
                *first, last = commands(block.text)
                for command in first:
                    self.execute(command)
                self.execute(last, block.output, repeat=block.directive == "repeat")
                untried = "" if "curl " in block.text else untried
            else:
                raise ExampleError(f"a `{block.language}` block cannot be run; say why with <!-- not run: REASON -->")
        if untried:
            self.request_models(untried)

    def load(self, configuration: str, later: list[Block]) -> None:
        named = re.match(r"# (\S+\.yaml)\n", configuration)
        name = named[1] if named else "example.yaml"
        (self.terminal.directory / name).write_text(self.terminal.localized(configuration))
        if not named:
            self.execute(f"portolan config apply -f {name}")
        elif not any(block.language == "sh" and block.is_run and name in block.text for block in later):
            raise ExampleError(f"no command of this section uses {name}")

    def execute(self, command: str, output: str = "", *, repeat: bool = False) -> None:
        if output and command.startswith("portolan models register "):
            raise ExampleError("the output of a command that keeps running cannot be checked")
        if command.startswith("portolan serve"):
            if line := missing_line(output, printed := self.terminal.serve(command)):
                raise ExampleError(f"{command} did not print\n{line}\nbut\n{printed}")
        elif command.startswith("portolan models register "):
            self.terminal.start(command, "registered")
        elif repeat or REPORT.match(command):
            eventually(partial(self.expect, command, output))
        else:
            self.expect(command, output)
        if self.terminal.mesh and "portolan " in command:
            eventually(self.terminal.check_propagated)

    def expect(self, command: str, output: str) -> None:
        printed = self.terminal.run(STRICT_CURL + command if "curl " in command and not output else command)
        if line := missing_line(output, printed):
            raise ExampleError(f"{command}\ndid not print\n{line}\nbut\n{printed}")

    def request_models(self, configuration: str) -> None:
        """Expects an answer from each name in the configuration that the key may request, or else from any one."""
        curl = f"{STRICT_CURL}curl {HEADERS} http://127.0.0.1:8080/v1"
        offered = [model["id"] for model in json.loads(self.terminal.run(f"{curl}/models"))["data"]]
        named = re.findall(r"name: ([^\s,}]+)", configuration)
        for model in [model for model in offered if model in named] or [offered[0]]:
            body = json.dumps({"model": model, "messages": [{"role": "user", "content": "Hello"}]})
            self.execute(f"{curl}/chat/completions -d {shlex.quote(body)}", f"…{ANSWER}…", repeat=True)

    def check_syntax(self, block: Block) -> None:
        if block.output:
            raise ExampleError("a block that is not run cannot show output")
        if block.language == "sh":
            for command in commands(block.text):
                if command.startswith("portolan "):
                    self.terminal.run(shlex.join([*shlex.split(command, comments=True), "--help"]))
        elif block.language == "python":
            ast.parse(block.text)
        elif block.language == "toml":
            tomllib.loads(block.text)
        elif block.language == "json":
            json.loads(block.text)


def check_page(shared: Path, page: Path) -> tuple[bool, str]:
    """Whether the page's examples work, and the report."""
    name = f"{page.parent.name}/{page.name}"
    day = datetime.now(UTC).date()
    run = PageRun(Terminal(shared / f"{day}-{page.parent.name}-{page.stem}", shared))
    try:
        own = sections(page.read_text())
        count = sum(block.is_run for section in own for block in section)
        setup = sections(QUICK_START.read_text())[:1] if count and page != QUICK_START else []
        for section in setup + own:
            run.run_section(section)
    except (ExampleError, OSError, SyntaxError, ValueError, subprocess.TimeoutExpired) as error:
        # Bills and budgets go by the day, so a run across midnight proves nothing.
        if datetime.now(UTC).date() != day:
            return check_page(shared, page)
        return False, f"FAIL {name}:{run.line}: {error}"
    finally:
        run.terminal.stop()
    return True, "\n       ".join([f"ok   {name}: {count} run", *run.report])


def main() -> int:
    if not os.access(executable := os.environ.get("PORTOLAN", ""), os.X_OK):
        sys.exit("set PORTOLAN to the path of the executable")
    pages = [Path(argument).resolve() for argument in sys.argv[1:]]
    pages = pages or [page for pattern in RUN_PAGES for page in sorted(DOCS.glob(pattern))]
    failures = 0
    with tempfile.TemporaryDirectory() as directory, ThreadPoolExecutor(2) as pool:
        shared = Path(directory)
        (shared / "portolan").symlink_to(Path(executable).resolve())
        issue_certificates(shared)
        for passed, report in pool.map(partial(check_page, shared), pages):
            print(report, flush=True)
            failures += not passed
    print(f"{len(pages) - failures} of {len(pages)} pages passed")
    return 1 if failures or not pages else 0


if __name__ == "__main__":
    sys.exit(main())
