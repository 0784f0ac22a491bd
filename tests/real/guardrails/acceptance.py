"""Runs each check with every SDK, whole and streamed, at the edges of a mesh in turn. Start it with guardrails.sh."""

import itertools
import json
import sys
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass

from sdks import API_ERRORS, CLIENTS, Call, Client, responses
from servers import Servers

from harness.checks import wait_for
from harness.cluster import Cluster
from harness.web import Json

VALUES = 'Grüße 😀 "4111 1111 1111 1111"\nDE89 3704 0044 0532 0130 00, +49 30 901820 or ada@example.com'
MASKED_VALUES = 'Grüße 😀 "[CARD]"\n[IBAN], [PHONE] or [EMAIL]'
# Presidio counts code points, which differ here from both bytes and UTF-16 units.
# Windows depend on timing, so spaCy must find no other name in any part of this text.
NAMES = "It costs 5 € 😀 for the day, and my name is John Smith. Please write to ada@example.com when you are ready."
MASKED_NAMES = NAMES.replace("John Smith", "[PERSON]").replace("ada@example.com", "[EMAIL_ADDRESS]")
PROMPT = "Follow the house rules."


@dataclass
class Case:
    servers: Servers
    url: str
    key: str
    client: Client
    is_stream: bool

    def ask(self, route: str, sent: str, written: str) -> tuple[dict[str, str], str]:
        """Returns the texts that the client received, and the error that its SDK raised."""
        self.servers.text, self.servers.model_requests = written, []
        received: dict[str, str] = defaultdict(str)
        try:
            for kind, piece in self.client(Call(self.url, self.key, route, sent, self.is_stream)):
                received[kind] += piece
        except API_ERRORS as error:
            return received, str(error)
        return received, ""

    def expect_masked(self, route: str, text: str, masked: str) -> None:
        for piece_chars in (1, 3, 7) if self.is_stream else (1,):
            self.servers.piece_chars = piece_chars
            result = self.ask(route, text, text)
            assert result == (dict.fromkeys(("reasoning", "answer", "argument"), masked), ""), result
            system, user, assistant, tool = self.servers.model_requests[0]["messages"]
            argument = json.loads(assistant["tool_calls"][0]["function"]["arguments"])["note"]
            output = json.loads(tool["content"])["output"] if tool["content"].startswith("{") else tool["content"]
            assert [system["content"], user["content"], argument, output] == [masked] * 4, self.servers.model_requests

    def expect_restored(self, route: str, text: str, values: list[str]) -> None:
        self.ask(route, text, "fine")
        seen = self.servers.model_requests[0]["messages"][1]["content"]
        assert not any(value in json.dumps(self.servers.model_requests) for value in values), seen
        result = self.ask(route, text, seen)
        assert result == ({"reasoning": seen, "answer": text, "argument": text}, ""), result

    def expect_blocked(self, route: str, text: str, released: str) -> None:
        received, error = self.ask(route, text, "fine")
        assert route in error and not received and not self.servers.model_requests, (received, error)
        received, error = self.ask(route, "fine", text)
        assert route in error and "".join(received.values()) == released * self.is_stream, (received, error)


def fails_closed(case: Case) -> None:
    received, error = case.ask("nonsense", "fine", "fine")
    assert "503" in error and not received and not case.servers.model_requests, (received, error)


def prompt_comes_first(case: Case) -> None:
    _, error = case.ask("prompted", "Be brief.", "fine")
    assert not error, error
    system = json.dumps(case.servers.model_requests[0]["messages"][0])
    assert 0 < system.find(PROMPT) < system.find("Be brief."), system
    if case.client is responses:
        client = Call(case.url, case.key, "", "", case.is_stream).openai_client()
        with client.responses.with_streaming_response.create(
            model="prompted-native", instructions="Be brief.", input="hi", stream=case.is_stream
        ) as response:
            body = response.text()
        assert case.servers.model_requests[-1]["instructions"] == f"{PROMPT}\n\nBe brief."
        assert PROMPT not in body and '"Be brief."' in body, body


CHECKS: dict[str, Callable[[Case], None]] = {
    "rules mask": lambda case: case.expect_masked("masking", VALUES, MASKED_VALUES),
    "rules restore": lambda case: case.expect_restored("reversible", VALUES, ["4111 ", "DE89", "901820", "ada@"]),
    "Presidio restores": lambda case: case.expect_restored("reversible-names", NAMES, ["Smith", "ada@"]),
    "rules observe": lambda case: case.expect_masked("observing", VALUES, VALUES),
    "rules block": lambda case: case.expect_blocked("blocking", "Write to ada@example.com now", "Write to "),
    "Presidio masks": lambda case: case.expect_masked("presidio", NAMES, MASKED_NAMES),
    "Presidio masks in windows": lambda case: case.expect_masked("windowed", NAMES, MASKED_NAMES),
    "a LiteLLM guard rewrites": lambda case: case.expect_masked("generic", "See bluebird.", 'See "X".'),
    "a LiteLLM guard blocks": lambda case: case.expect_blocked("generic", "It is forbidden.", ""),
    "rules and a guard combine": lambda case: case.expect_masked("both", f"bluebird {VALUES}", f'"X" {MASKED_VALUES}'),
    "a guard's nonsense fails closed": fails_closed,
    "a system prompt comes first and is not repeated": prompt_comes_first,
}


def configuration(url: str, region: str) -> Json:
    def rules(action: str) -> list[Json]:
        return [{"name": name, "detect": name, "action": action} for name in ("email", "phone", "card", "iban")]

    guard = {"url": url, "region": region, "timeout_ms": 30_000}
    presidio = guard | {"api": "presidio", "entities": ["PERSON", "EMAIL_ADDRESS"], "threshold": 0.5}
    guardrails: list[Json] = [
        {"name": "masking", "rules": rules("mask")},
        {"name": "reversible", "rules": rules("mask"), "reversible": True},
        {"name": "reversible-names", "external": presidio, "reversible": True},
        {"name": "observing", "rules": rules("block"), "mode": "observe"},
        {"name": "blocking", "rules": rules("block")},
        {"name": "presidio", "external": presidio},
        {"name": "windowed", "external": presidio | {"stream": "window", "window_chars": 32, "overlap_chars": 24}},
        {"name": "generic", "external": guard | {"api": "litellm", "parameters": {"word": "bluebird"}}},
        {"name": "nonsense", "external": presidio | {"url": f"{url}/elsewhere"}},
    ]
    model = {
        "price": {"input": 1, "output": 1},
        "output_cap": 4000,
        "replicas": [{"name": "a", "region": region, "url": url}],
    }
    return {
        "guardrails": guardrails,
        "prompts": [{"name": "house", "current": 1, "versions": {"1": PROMPT}}],
        "models": [model | {"name": "scripted"}, model | {"name": "native", "dialect": "responses"}],
        "routes": [
            *({"name": one["name"], "targets": ["scripted"], "guardrails": [one["name"]]} for one in guardrails),
            {"name": "both", "targets": ["scripted"], "guardrails": ["masking", "generic"]},
            {"name": "prompted", "targets": ["scripted"], "prompts": ["house"]},
            {"name": "prompted-native", "targets": ["native"], "prompts": ["house"]},
        ],
    }


def run_checks(mesh: Cluster, servers: Servers) -> bool:
    mesh.apply(configuration(servers.url, mesh.edges()[0].region))
    probes = [Case(servers, url, mesh.key, CLIENTS[0], False) for url in mesh.edge_urls()]
    wait_for("every edge serves the model", lambda: not any(probe.ask("scripted", "a", "a")[1] for probe in probes))
    urls = itertools.cycle(mesh.edge_urls())
    has_passed = True
    for name, check in CHECKS.items():
        faults = []
        for client, is_stream in itertools.product(CLIENTS, (False, True)):
            try:
                check(Case(servers, next(urls), mesh.key, client, is_stream))
            except (AssertionError, *API_ERRORS) as error:
                faults.append(f"FAIL {name}: {client.__name__}, stream={is_stream}: {error}")
        print("\n".join(faults) or f"PASS {name}", flush=True)
        has_passed &= not faults
    is_private = not any(text in mesh.logs() for text in ("ada@example", "John Smith", PROMPT))
    print("PASS" if is_private else "FAIL", "no log has a value or the prompt")
    return has_passed and is_private


if __name__ == "__main__":
    with Cluster(sys.argv[1]) as local:
        passed = run_checks(local, Servers())
    sys.exit(not passed)
