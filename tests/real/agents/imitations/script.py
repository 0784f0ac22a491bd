"""The scripted model behind every imitation: it calls the client's tools in a fixed order, then answers."""

import json
import re
from dataclasses import dataclass, field
from typing import Any

Json = dict[str, Any]


class ScriptError(Exception):
    """The request is valid, but does not let the model continue its script."""


@dataclass(frozen=True)
class Step:
    """One tool call. `input` is a string for a tool that takes free text."""

    tool: str
    input: Json | str
    expected_output: str


@dataclass(frozen=True)
class Tool:
    """A tool that a request offers. A tool without a schema takes free text."""

    name: str
    schema: Json | None
    namespace: str | None = None


@dataclass(frozen=True)
class ToolCall:
    tool: Tool
    input: Json | str

    @property
    def text(self) -> str:
        return self.input if isinstance(self.input, str) else json.dumps(self.input, ensure_ascii=False)


@dataclass
class Conversation:
    """What the model reads in a request, whatever the API."""

    tools: list[Tool] = field(default_factory=list)
    tool_outputs: list[str] = field(default_factory=list)
    # The signatures of the service's own reasoning that the request returns.
    signatures: set[str] = field(default_factory=set)
    # The input in the order in which the model reads it. Tokens are counted and cached from this.
    prompt: list[Any] = field(default_factory=list)
    is_reasoning: bool = True
    is_cached: bool = True


@dataclass(frozen=True)
class Script:
    steps: list[Step]
    answer: str

    def afterthought(self, _number: int) -> str:
        """What the model adds to its reasoning in that turn."""
        return ""

    def next_call(self, conversation: Conversation) -> ToolCall | None:
        """Checks the outputs of the earlier steps, and returns the next call or None after the last."""
        done = len(conversation.tool_outputs)
        if done > len(self.steps):
            raise ScriptError(f"{done} tool outputs for {len(self.steps)} calls")
        for step, output in zip(self.steps, conversation.tool_outputs, strict=False):
            if step.expected_output not in output:
                raise ScriptError(f"the output of {step.tool} lacks {step.expected_output!r}: {output[:300]!r}")
        return call_of(self.steps[done], conversation.tools) if done < len(self.steps) else None


def call_of(step: Step, tools: list[Tool]) -> ToolCall:
    """Finds the step's tool, which a gateway may have prefixed with its namespace or turned into a function."""
    named = [tool for tool in tools if tool.name == step.tool]
    named = named or [tool for tool in tools if re.search(rf"[_.-]{step.tool}$", tool.name)]
    if len(named) != 1:
        raise ScriptError(f"no single tool {step.tool} among {[tool.name for tool in tools]}")
    tool = named[0]
    if tool.schema is None:
        return ToolCall(tool, step.input)
    parameters = list(tool.schema.get("properties", {}))
    if isinstance(step.input, str):
        if len(parameters) != 1:
            raise ScriptError(f"{tool.name} takes one text, but has the parameters {parameters}")
        return ToolCall(tool, {parameters[0]: step.input})
    if not set(step.input) <= set(parameters):
        raise ScriptError(f"{tool.name} lacks some of the parameters {list(step.input)}")
    return ToolCall(tool, step.input)
