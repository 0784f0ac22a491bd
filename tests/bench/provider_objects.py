#!/usr/bin/env python3
"""Background responses and a passthrough route through OpenAI's SDK, at edges of two regions without a bucket.

Usage: provider_objects.py PORTOLAN
"""

import json
import random
import signal
import sys
import time
from collections import Counter

import openai

from harness import catalog
from harness.checks import Verdicts, wait_for
from harness.fleet import Fleet
from harness.mesh import Node, request
from harness.model_server import ModelServer
from harness.web import ANY_METHOD, Json, Request, Response, Server

VIDEO = random.randbytes(3_000_000)
RESPONSE_S = 4
RESPONSE_COST = 70 * catalog.TYPED_PRICE.input + 300 * catalog.TYPED_PRICE.output
PATHS = [
    {"methods": ["POST"], "path": "/v1/videos", "price": 0.5},
    {"methods": ["GET"], "path": "/v1/videos/**", "price": 0},
    {"methods": ["POST"], "path": "/v1/vector_stores", "price": 0},
    {"methods": ["DELETE"], "path": "/v1/vector_stores/*", "price": 0},
]


class Provider:
    """Imitates OpenAI's background mode, videos and vector stores, and counts its requests."""

    def __init__(self) -> None:
        self.requests: Counter[str] = Counter()
        self.ends: list[float] = []
        self.url = Server(self.handle, ANY_METHOD).url

    def handle(self, received: Request) -> Response:
        self.requests[f"{received.method} {received.target}"] += 1
        status, answer = self.answer(received.target)
        if isinstance(answer, bytes):
            return Response(status, answer, {"content-type": "video/mp4"})
        return Response(status, json.dumps(answer, indent=2).encode(), {"content-type": "application/json"})

    def response(self, number: int) -> Json:
        queued = {"id": f"resp_{number}", "object": "response", "background": True, "status": "queued", "output": []}
        if time.monotonic() < self.ends[number]:
            return queued
        text = {"type": "output_text", "text": "Done.", "annotations": []}
        message = {"id": f"msg_{number}", "type": "message", "role": "assistant", "content": [text]}
        usage = {"input_tokens": 70, "output_tokens": 300}
        return {**queued, "status": "completed", "output": [message], "usage": usage}

    def answer(self, path: str) -> tuple[int, Json | bytes]:
        match path.split("/")[2:]:
            case ["responses"]:
                self.ends.append(time.monotonic() + RESPONSE_S)
                return 200, self.response(len(self.ends) - 1)
            case ["responses", name, *_]:
                return 200, self.response(int(name.removeprefix("resp_")))
            case ["videos", "one", "content"]:
                return 200, VIDEO
            case ["videos" | "vector_stores"] | [_, "one"]:
                return 200, {"id": "one", "status": "completed", "deleted": True}
        return 404, {"error": {"message": "No such object."}}


def client(edge: Node, prefix: str = "") -> openai.OpenAI:
    return openai.OpenAI(base_url=f"{edge.url}{prefix}/v1", api_key=catalog.secret(0), max_retries=0, timeout=60)


def ended(at: openai.OpenAI, job: str) -> openai.types.responses.Response:
    wait_for(f"{job} to end", lambda: at.responses.retrieve(job).status not in ("queued", "in_progress"), poll_s=0.3)
    return at.responses.retrieve(job)


def background(verdicts: Verdicts, model: str, here: openai.OpenAI, there: openai.OpenAI) -> None:
    """Starts four responses at one edge, and follows them at another."""
    once = {"idempotency-key": model}
    job, again = (
        at.responses.create(model=model, input="Hi.", background=True, extra_headers=once) for at in (here, there)
    )
    status = there.responses.retrieve(job.id).status
    verdicts.check(f"{model}: a retry gets the running response", (again.id, status) == (job.id, "in_progress"), status)
    done = ended(there, job.id)
    verdicts.check(f"{model}: it completes", bool(done.output_text and done.background and done.usage), done.status)

    following = here.responses.create(model=model, input="More.", background=True, previous_response_id=job.id)
    statuses = [there.responses.cancel(following.id).status, here.responses.retrieve(following.id).status]
    verdicts.check(f"{model}: the next turn is cancelled", statuses == ["cancelled"] * 2, statuses)

    with here.responses.create(model=model, input="Hi.", background=True, stream=True) as stream:
        first = next(stream)
    assert first.type == "response.created"
    rest = list(there.responses.retrieve(first.response.id, stream=True, starting_after=0))
    text = "".join(event.delta for event in rest if event.type == "response.output_text.delta")
    with there.responses.stream(response_id=first.response.id) as replay:
        whole = replay.get_final_response().output_text
    is_ordered = [event.sequence_number for event in rest] == list(range(1, len(rest) + 1))
    verdicts.check(
        f"{model}: a stream resumes without a gap", is_ordered and text == whole != "", f"{len(rest)} events"
    )

    unstored = ended(there, here.responses.create(model=model, input="Hi.", background=True, store=False).id)
    verdicts.check(f"{model}: an unstored response can be polled", bool(unstored.output_text), unstored.status)
    there.responses.delete(unstored.id)


def passthrough(verdicts: Verdicts, first: Node, second: Node) -> None:
    here, there = (client(edge, "/passthrough/objects") for edge in (first, second))
    for at in here, there:
        store = at.vector_stores.create(name="docs", extra_headers={"idempotency-key": "store"})
    verdicts.check("a vector store is created and deleted", there.vector_stores.delete(store.id).deleted, store.id)
    video = here.videos.create_and_poll(prompt="A cat.", input_reference=("a.png", VIDEO, "image/png"))
    content = there.videos.download_content(video.id).read()
    verdicts.check("a video is made and downloaded", content == VIDEO, f"{len(content)} bytes")
    calls = [(0, "videos/absent"), (0, "files"), (0, "videos/../files"), (1, "videos/one")]
    statuses = [request(first, catalog.secret(key), f"/passthrough/objects/v1/{path}")[0] for key, path in calls]
    verdicts.check("other objects, paths and tenants are refused", statuses == [404, 403, 403, 404], statuses)


def charges(verdicts: Verdicts, fleet: Fleet, provider: Provider) -> None:
    def costs(model: str) -> list[int]:
        rows = [row for row in fleet.receipts() if row["values"]["kind"] == "call"]
        return [row["cost"] for row in rows if row["values"]["model"] == model]

    wait_for(
        "the receipts", lambda: len(costs("hosted")) >= len(provider.ends) and len(costs("objects")) >= 6, poll_s=1
    )
    hosted = costs("hosted")
    counts = len(provider.ends), len(hosted), hosted.count(RESPONSE_COST)
    verdicts.check("each response is run and charged once", counts == (5, 5, 4), hosted)
    verdicts.check("only the video has a price", sum(costs("objects")) == 500_000_000, costs("objects"))
    sent = [provider.requests[line] for line in ("POST /v1/responses/resp_1/cancel", "POST /v1/vector_stores")]
    verdicts.check("the provider got one cancellation and one store", sent == [1, 1], sent)


def main() -> None:
    verdicts, provider, size = Verdicts(), Provider(), catalog.Size(1, 2, 2)
    server = ModelServer(output_tokens=40, tokens_per_s=10)
    vendor = {"name": "vendor", "preset": "openai", "base_url": provider.url, "credential": "made-up-for-a-test"}
    models = [
        catalog.priced_model("own", replicas=catalog.replicas(server.url, "eu")),
        catalog.priced_model("hosted", provider="vendor"),
        {"name": "objects", "provider": "vendor", "tenants": ["tenant-0"], "passthrough": {"paths": PATHS}},
    ]
    with Fleet(sys.argv[1]) as fleet:
        fleet.apply({**catalog.tenants(size), **catalog.keys(size, range(2)), "providers": [vendor], "models": models})
        first, sibling, remote = fleet.add_edge("eu"), fleet.add_edge("eu"), fleet.add_edge("us")
        for model in "own", "hosted":
            background(verdicts, model, client(first), client(remote))
        passthrough(verdicts, first, remote)
        for edge in sibling, remote:
            plain = client(first).responses.create(model="own", input="Hi.")
            found = client(edge).responses.retrieve(plain.id)
            verdicts.check(f"{edge.name} finds an ordinary response", found == plain, found.status)

        job = client(first).responses.create(model="hosted", input="Hi.", background=True)
        fleet.end_edge(first, signal.SIGTERM)
        status = ended(client(remote), job.id).status
        verdicts.check("a response completes while its edge stops", status == "completed", status)
        charges(verdicts, fleet, provider)
        verdicts.finish()


if __name__ == "__main__":
    main()
