"""Requests made by OpenAI's and Anthropic's own Python clients, some of which disconnect early."""

import time
from dataclasses import dataclass
from enum import Enum

import anthropic
import openai

from . import catalog
from .mesh import Node

PARAGRAPH = (
    "A customer wrote to say that the parcel she ordered last month has not arrived. The tracking page shows that it "
    "left our warehouse on time, but there is no later entry. She would like to know whether we can send another one "
    "or return her money, and how long each would take. Please draft a short and friendly reply. "
)


class Behaviour(Enum):
    """How a client reads its answer."""

    WHOLE = "not streamed"
    STREAM = "streamed to the end"
    LEAVE_AT_FINISH = "closed at the finish reason"
    LEAVE_MIDWAY = "closed in the middle"
    LEAVE_EARLY = "closed before the first byte"


@dataclass
class Call:
    """One request, and what its client saw."""

    tag: str
    key: int
    edge: Node
    model: str
    anthropic: bool
    behaviour: Behaviour
    paragraphs: int
    request_id: str | None = None
    result: str = "pending"
    """`complete`, `left`, `broken` (the connection failed or the stream was cut), or the status and error body."""
    began: float = 0
    ended: float = 0


class Clients:
    """One client of each SDK per edge, without retries."""

    def __init__(self, edges: list[Node], early_timeout_s: float) -> None:
        self._early_timeout_s = early_timeout_s
        self._openai = {e.name: openai.OpenAI(base_url=f"{e.url}/v1", api_key="-", max_retries=0) for e in edges}
        self._anthropic = {e.name: anthropic.Anthropic(base_url=e.url, api_key="-", max_retries=0) for e in edges}

    def make(self, call: Call) -> None:
        """Makes the request and fills in its result."""
        prompt = f"Ticket {call.tag}: {PARAGRAPH * call.paragraphs}"
        timeout = self._early_timeout_s if call.behaviour is Behaviour.LEAVE_EARLY else 60
        call.began = time.time()
        try:
            call.result = (self._messages if call.anthropic else self._chat)(call, prompt, timeout)
        except (openai.APIStatusError, anthropic.APIStatusError) as error:
            call.result = "broken" if error.status_code == 200 else f"{error.status_code} {error.body}"
        except Exception as error:  # noqa: BLE001 - a cut stream raises the HTTP library's own errors
            timed_out = "Timeout" in type(error).__name__ and call.behaviour is Behaviour.LEAVE_EARLY
            call.result = "left" if timed_out else "broken"
        call.ended = time.time()

    def _chat(self, call: Call, prompt: str, timeout: float) -> str:
        client = self._openai[call.edge.name].with_options(api_key=catalog.secret(call.key), timeout=timeout)
        completions = client.chat.completions
        if call.behaviour is Behaviour.WHOLE:
            answer = completions.create(model=call.model, messages=[{"role": "user", "content": prompt}])
            call.request_id = answer._request_id  # noqa: SLF001 - the SDK documents this attribute as public
            return "complete"
        finished = False
        with completions.create(
            model=call.model, messages=[{"role": "user", "content": prompt}], stream=True
        ) as stream:
            call.request_id = stream.response.headers["x-request-id"]
            for number, chunk in enumerate(stream):
                finished = finished or any(choice.finish_reason for choice in chunk.choices)
                if finished and call.behaviour is Behaviour.LEAVE_AT_FINISH:
                    break
                if number == 4 and call.behaviour is Behaviour.LEAVE_MIDWAY:
                    return "left"
        return "complete" if finished else "broken"

    def _messages(self, call: Call, prompt: str, timeout: float) -> str:
        client = self._anthropic[call.edge.name].with_options(api_key=catalog.secret(call.key), timeout=timeout)
        if call.behaviour is Behaviour.WHOLE:
            raw = client.messages.with_raw_response.create(
                model=call.model, max_tokens=64_000, messages=[{"role": "user", "content": prompt}]
            )
            call.request_id = raw.headers["x-request-id"]
            return "complete" if raw.parse().stop_reason else "broken"
        finished = False
        with client.messages.create(
            model=call.model, max_tokens=64_000, messages=[{"role": "user", "content": prompt}], stream=True
        ) as stream:
            call.request_id = stream.response.headers["x-request-id"]
            for number, event in enumerate(stream):
                finished = finished or event.type == "message_delta"
                if finished and call.behaviour is Behaviour.LEAVE_AT_FINISH:
                    break
                if number == 5 and call.behaviour is Behaviour.LEAVE_MIDWAY:
                    return "left"
        return "complete" if finished else "broken"
