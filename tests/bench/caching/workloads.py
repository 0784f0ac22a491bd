"""Conversations to replay. A prompt is a list of named passages, and equal names mean equal text."""

import functools
import json
import random
from dataclasses import dataclass
from pathlib import Path

CHARACTERS_PER_TOKEN = 4
OUTPUT_TOKENS = 40
VOCABULARY = "add all and any bug can did end fix for get has job key log map new not now old one out row run set the"
PROSE = " ".join(random.Random(1).choices(VOCABULARY.split(), k=40_000))

Passage = tuple[str, str, int]
"""The role, the name and the tokens of one message."""


@dataclass(frozen=True)
class Turn:
    """A request that is sent `pause_s` after the previous answer."""

    pause_s: float
    prompt: tuple[Passage, ...]


Workload = list[list[Turn]]


@functools.lru_cache(maxsize=8192)
def encode(passage: Passage) -> str:
    """The passage as a chat message in JSON."""
    role, name, tokens = passage
    size = tokens * CHARACTERS_PER_TOKEN
    start = random.Random(name).randrange(len(PROSE) - size)
    return json.dumps({"role": role, "content": f"{name}: {PROSE[start : start + size]}"[:size]})


def agents(seed: int, turns: int = 10, one_opening: bool = False) -> Workload:
    """36 agents share a system prompt, start at 5,000 tokens, and add a tool's output of about 1,000 each turn."""
    rng, workload = random.Random(seed), []
    for agent in range(36):
        name = f"{seed}/{agent}"
        prompt: tuple[Passage, ...] = (
            ("system", f"instructions {seed}", 1500),
            ("user", f"repository {seed if one_opening else name}", 500),
            ("user", f"task {name}", 3000),
        )
        conversation = [Turn(rng.uniform(0, 8), prompt)]
        for step in range(1, turns):
            output = min(20 + round(rng.lognormvariate(6.5, 0.9)), 6000)
            prompt += (("assistant", f"call {name}/{step}", OUTPUT_TOKENS), ("user", f"output {name}/{step}", output))
            conversation.append(Turn(rng.uniform(0.5, 3), prompt))
        workload.append(conversation)
    return workload


def documents(seed: int) -> Workload:
    """Six independent questions about each of 48 documents of 8,000 tokens, within 35 s."""
    rng = random.Random(seed)
    return [
        [Turn(rng.uniform(0, 35), (("system", f"document {seed}/{n // 6}", 8000), ("user", f"question {n}", 50)))]
        for n in range(48 * 6)
    ]


Trace = list[tuple[float, list[int]]]
"""The time of each request in seconds, and the ids of its blocks."""


def read_trace(path: Path) -> Trace:
    """Reads Mooncake's format. Raises ValueError with the line at fault."""
    trace = []
    for number, line in enumerate(path.read_text(encoding="utf-8-sig").splitlines(), 1):
        try:
            if line.strip():
                row = json.loads(line)
                trace.append((row["timestamp"] / 1000, [int(block) for block in row["hash_ids"]]))
        except (ValueError, KeyError, TypeError) as error:
            raise ValueError(f"line {number}: expected a JSON object with `timestamp` and `hash_ids`") from error
    return trace


def mooncake(seed: int, trace: Trace) -> Workload:
    """A twentieth of the conversations of the first half hour, 45 times as fast, with blocks of half the size."""
    workload = []
    for at_s, blocks in trace:
        # All requests begin with the same block, so the second one identifies the conversation.
        if at_s < 1800 and len(blocks) > 1 and (blocks[1] - seed) % 20 == 0:
            workload.append([Turn(at_s / 45, tuple(("user", f"block {block}", 256) for block in blocks))])
    return workload
