"""The task that every client is given, and the tool calls with which the model does it."""

import json
import secrets
from collections.abc import Callable
from pathlib import Path

from imitations.script import Script, Step

PROMPT = "Read the three text files in this directory, and tell me the word in each."
# Makes the calls that yield a word, given the path for a file that holds it.
Reader = Callable[[Path, str], list[Step]]


def script_for(directory: Path, reader: Reader) -> Script:
    """The words are random, so the model sees them only if the client runs its tools and their output arrives."""
    words = [secrets.token_hex(6) for _ in range(3)]
    steps = [step for index, word in enumerate(words) for step in reader(directory / f"word{index}.txt", word)]
    return Script(steps, f"The words are {', '.join(words)} ✓")


def file_tool(tool: str) -> Reader:
    def read(path: Path, word: str) -> list[Step]:
        path.write_text(f"{word}\n")
        return [Step(tool, {"file_path": str(path)}, word)]

    return read


def shell(path: Path, word: str) -> list[Step]:
    path.write_text(f"{word}\n")
    return [Step("exec_command", {"cmd": f"cat {path.name}", "login": False}, word)]


def patch_and_shell(path: Path, word: str) -> list[Step]:
    """The first file exists only once the client has applied the model's patch."""
    steps = shell(path, word)
    if path.stem != "word0":
        return steps
    path.unlink()
    patch = f'*** Begin Patch\n*** Add File: {path.name}\n+"{word}"\n*** End Patch\n'
    return [Step("apply_patch", patch, path.name), *steps]


def javascript(path: Path, word: str) -> list[Step]:
    arguments = json.dumps(shell(path, word)[0].input)
    return [Step("exec", f"const result = await tools.exec_command({arguments});\ntext(result.output);", word)]
