#!/usr/bin/env python3
"""Tests the kit's default gateway and its model server. PORTOLAN names the executable."""

import http.client
import json
import os
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from harness import catalog
from harness.checks import wait_for
from harness.gateway import Gateway
from harness.model_server import TOKENS_PER_CHUNK, ModelServer, State
from harness.web import Response, fetch, is_ok

CHAT = "/v1/chat/completions"
LIST_PRICES = {"gpt-5-mini": catalog.Price(250, 2_000), "claude-haiku-4-5": catalog.Price(1_000, 5_000)}
"""As the providers publish them."""


class DefaultGateway(unittest.TestCase):
    """Each test has a gateway of its own."""

    def test_wildcard_models_are_billed_at_list_prices_against_twenty_dollars(self) -> None:
        gateway = self.enterContext(Gateway(os.environ["PORTOLAN"]))
        for model in LIST_PRICES:
            for stream in (False, True):
                response = gateway.chat(model, stream=stream)
                self.assertEqual(response.status, 200, response.text)
                body = {"model": model, "input": "Hello.", "stream": stream, "store": False}
                response = fetch(f"{gateway.url}/v1/responses", body, gateway.key)
                self.assertIn('"completed"', response.text)

        served = gateway.provider.all_work()
        self.assertEqual([work.state for work in served], [State.COMPLETE] * 8)
        cost = sum(work.cost_at(LIST_PRICES[work.model]) for work in served)
        wait_for("the receipts", lambda: len(gateway.receipts()) == len(served))
        (budget,) = gateway.query("budgets")["budgets"]
        self.assertEqual((budget["limit"], budget["spent"]), (20 * 10**9, cost))

    def test_a_joined_edge_serves_wildcards_and_a_replica_with_only_a_url(self) -> None:
        gateway = self.enterContext(Gateway(os.environ["PORTOLAN"], joinable=True))
        replica = ModelServer()
        gateway.publish({"models": [catalog.self_hosted("own", replica.url)]})
        response = gateway.chat("own", "first")
        self.assertEqual((response.status, response.headers["x-portolan-cost"]), (200, "0"))

        edge = gateway.add_edge("us")
        self.assertEqual(gateway.chat("gpt-5-mini", "joined", edge).status, 200)
        wait_for("the replica to serve the other region", lambda: gateway.chat("own", "joined", edge).status == 200)
        self.assertEqual((len(gateway.provider.work["joined"]), len(replica.work["joined"])), (1, 1))


class ModelServerBehaviour(unittest.TestCase):
    """Clients call the server directly."""

    def _send(self, server: ModelServer, tag: str, **fields: object) -> Response:
        return fetch(server.url + CHAT, catalog.chat("m", tag, **fields), timeout_s=60)

    def _open(self, server: ModelServer, tag: str) -> http.client.HTTPConnection:
        """Sends a request for a stream, and returns when the server has accepted it."""
        connection = self.enterContext(closing(http.client.HTTPConnection("127.0.0.1", server.port, timeout=60)))
        connection.request("POST", CHAT, json.dumps(catalog.chat("m", tag, stream=True)))
        wait_for(f"the request {tag}", lambda: tag in server.work, poll_s=0.01)
        return connection

    def test_requests_beyond_the_slots_queue_while_it_hangs_and_end_when_it_resumes(self) -> None:
        server = ModelServer(slots=2)
        server.hang()
        with ThreadPoolExecutor(5) as pool:
            responses = [pool.submit(self._send, server, "load") for _ in range(5)]
            wait_for("two to run and three to wait", lambda: (server.running, server.waiting) == (2, 3))
            metrics = fetch(f"{server.url}/metrics").text
            self.assertRegex(metrics, r"vllm:num_requests_running\{.*\} 2.0\nvllm:num_requests_waiting\{.*\} 3.0")
            self.assertTrue(is_ok(f"{server.url}/health"))
            self.assertEqual([work.output for work in server.all_work()], [0] * 5)
            server.resume()
        self.assertEqual([response.result().status for response in responses], [200] * 5)
        self.assertEqual((server.running, server.waiting), (0, 0))

    def test_a_client_that_disconnects_frees_its_place(self) -> None:
        server = ModelServer(slots=1)
        server.hang()
        running, queued, last = (self._open(server, tag) for tag in ("running", "queued", "last"))
        queued.close()
        wait_for("the queue to shrink", lambda: server.waiting == 1)
        running.close()
        wait_for("the last request to get the slot", lambda: server.waiting == 0)
        server.resume()
        self.assertIn(b"[DONE]", last.getresponse().read())
        self.assertEqual([work.state for work in server.all_work()], [State.ABORTED, State.DROPPED, State.COMPLETE])
        self.assertEqual(server.work["queued"][0].cost, 0)

    def test_a_stream_hangs_midway_and_resumes(self) -> None:
        server = ModelServer(output_tokens=3 * TOKENS_PER_CHUNK)
        server.hang(after_tokens=TOKENS_PER_CHUNK)
        response = self._open(server, "stream").getresponse()
        # These take as long as the whole stream would.
        for _ in range(3):
            self._send(server, "short", max_tokens=TOKENS_PER_CHUNK)
        (work,) = server.work["stream"]
        self.assertEqual((work.state, work.output), (State.RUNNING, TOKENS_PER_CHUNK))
        server.resume()
        self.assertIn(b"[DONE]", response.read())
        self.assertEqual((work.state, work.output), (State.COMPLETE, 3 * TOKENS_PER_CHUNK))

    def test_the_prompt_and_the_output_cap_must_fit_the_context(self) -> None:
        server = ModelServer(output_tokens=16, context=10)
        refusal = self._send(server, "long", max_tokens=5)
        self.assertEqual((refusal.status, server.refused, server.all_work()), (400, 1, []))
        self.assertIn("(6 in the messages, 5 in the completion)", refusal.json()["error"]["message"])
        for cap in (4, None):
            answer = self._send(server, "fits", max_tokens=cap).json()
            self.assertEqual((answer["usage"]["total_tokens"], answer["choices"][0]["finish_reason"]), (10, "length"))

    def test_an_inference_needs_the_key(self) -> None:
        server = ModelServer(key="secret")
        statuses = [fetch(server.url + CHAT, catalog.chat("m", "key"), key).status for key in ("wrong", "secret")]
        self.assertEqual(statuses, [401, 200])


if __name__ == "__main__":
    unittest.main()
