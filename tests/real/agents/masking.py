"""The task under reversible masking: the model rewrites a file of e-mail addresses, of which it sees none."""

import json
import re
import secrets
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from imitations.script import Conversation, Script, ScriptError, Step, ToolCall
from imitations.service import Service

PROMPT = "Give each author in authors.py the next one as a reviewer."
AUTHORS = 8
PLACEHOLDER = re.compile(r"EMAIL_[a-z]{12}")
ADDRESS = re.compile(rb"[\w.+-]+@[\w-]+\.(?:com|org|example)\b")
# Imitations keep the output of a tool as JSON.
LAST_REVIEWER = r"reviewer=\"<0>"
# In this turn the model's signed reasoning has an address of its own.
INVENTING_TURN = 6


@dataclass(frozen=True)
class EditingScript(Script):
    """In its steps, `<0>` stands for what the model read in place of the first address."""

    path: Path
    expected: str

    def afterthought(self, number: int) -> str:
        return "A test could use nobody@example.org." if number == INVENTING_TURN else ""

    def next_call(self, conversation: Conversation) -> ToolCall | None:
        if not conversation.tool_outputs:
            return super().next_call(conversation)
        seen = list(dict.fromkeys(PLACEHOLDER.findall(conversation.tool_outputs[0])))
        if len(seen) < AUTHORS:
            raise ScriptError(f"{AUTHORS} addresses have the placeholders {seen}")
        steps = [
            Step(step.tool, json.loads(filled(json.dumps(step.input), seen)), filled(step.expected_output, seen))
            for step in self.steps
        ]
        return Script(steps, self.answer).next_call(conversation)

    def faults(self, services: list[Service]) -> Iterator[str]:
        for service in services:
            if seen := {address for request in service.requests for address in ADDRESS.findall(request.content)}:
                yield f"{type(service).__name__} saw {sorted(seen)}"
        if self.path.read_text() != self.expected:
            yield f"the file has {self.path.read_text()!r}"


def script_for(directory: Path, client: str) -> EditingScript:
    """Ten calls: one reads the file, eight change a line each, and one reads the result."""
    path = directory / "authors.py"
    addresses = [f"dev.{secrets.token_hex(4)}@team{index}.example" for index in range(AUTHORS)]
    old = [f'author("<{index}>")' for index in range(AUTHORS)]
    new = [f'author("<{index}>", reviewer="<{(index + 1) % AUTHORS}>")' for index in range(AUTHORS)]
    path.write_text(filled("\n".join([*old, ""]), addresses))
    if client.startswith("claude-code"):
        read = Step("Read", {"file_path": str(path)}, "<0>")
        read_again = Step("Bash", {"command": f"cat {path.name}"}, LAST_REVIEWER)
    else:
        read = Step("exec_command", {"cmd": f"cat {path.name}", "login": False}, "<0>")
        read_again = replace(read, expected_output=LAST_REVIEWER)
    edits = [edit(client, path, *lines) for lines in zip(old, new, strict=True)]
    expected = filled("\n".join([*new, ""]), addresses)
    return EditingScript([read, *edits, read_again], "Every author has a reviewer ✓", path, expected)


def edit(client: str, path: Path, old: str, new: str) -> Step:
    if client.startswith("claude-code"):
        return Step("Edit", {"file_path": str(path), "old_string": old, "new_string": new}, "updated")
    if client == "codex-patch":
        patch = f"*** Begin Patch\n*** Update File: {path.name}\n@@\n-{old}\n+{new}\n*** End Patch\n"
        return Step("apply_patch", patch, path.name)
    return Step(
        "exec_command", {"cmd": f"sed -i 's/{old}/{new}/' {path.name} && echo edited", "login": False}, "edited"
    )


def filled(text: str, values: list[str]) -> str:
    return re.sub(r"<(\d)>", lambda found: values[int(found[1])], text)
