#!/usr/bin/env python3
"""Files, batches and conversations while edges stop and die, first without a bucket and then with SeaweedFS.

Usage: stored_objects.py PORTOLAN [RELEASED]

With the executable of an earlier release, it instead runs edges of both versions beside each other.
"""

import json
import random
import signal
import sys

from harness import catalog
from harness.checks import Verdicts, wait_for
from harness.fleet import Fleet
from harness.mesh import Node, request
from harness.model_server import ModelServer
from harness.seaweedfs import SeaweedFS
from harness.web import Json

KEY, CHAT, LINES = catalog.secret(0), "/v1/chat/completions", 64
MAX_IN_FLIGHT = 24  # The largest window that a batch of this size reaches.


def fetch(edge: Node, path: str, body: Json | bytes | None = None, **headers: str) -> bytes:
    status, answer = request(edge, KEY, path, body, **headers)
    assert status == 200, f"{path} at {edge.name}: {status} {answer!r}"
    return answer


def upload(edge: Node, content: bytes) -> str:
    part = b"--BOUNDARY\r\nContent-Disposition: form-data; name="
    form = b"%bpurpose\r\n\r\nbatch\r\n%bfile; filename=f\r\n\r\n%b\r\n--BOUNDARY--\r\n" % (part, part, content)
    return str(json.loads(fetch(edge, "/v1/files", form, content_type="multipart/form-data; boundary=BOUNDARY"))["id"])


def respond(edge: Node, previous: str | None = None) -> str:
    """One streamed turn. Returns its id."""
    body = {"model": "m", "input": "Hello.", "stream": True, "previous_response_id": previous}
    last = [line for line in fetch(edge, "/v1/responses", body).splitlines() if line.startswith(b"data: {")][-1]
    return str(json.loads(last[6:])["response"]["id"])


class Work:
    """A tiny and a large file, a running batch whose input has several parts, and a conversation."""

    def __init__(self, name: str, edge: Node, server: ModelServer) -> None:
        self.name, self.server, self.tags = name, server, [f"{name}-{number}" for number in range(LINES)]
        self.files = {upload(edge, content): content for content in (b"1", random.randbytes(5_000_000))}
        lines = ({"custom_id": tag, "method": "POST", "url": CHAT, "body": catalog.chat("m", tag)} for tag in self.tags)
        file = upload(edge, "\n".join(json.dumps(line) + " " * 40_000 for line in lines).encode())
        first = respond(edge)
        order = {"input_file_id": file, "endpoint": CHAT, "completion_window": "24h"}
        self.batch = "/v1/batches/" + json.loads(fetch(edge, "/v1/batches", order))["id"]
        wait_for("the batch to begin", lambda: self.tags[3] in server.work)
        self.response = respond(edge, first)

    def check(self, verdicts: Verdicts, edges: list[Node], interrupted: int = 0) -> None:
        for edge in edges:
            intact = [fetch(edge, f"/v1/files/{file}/content") == content for file, content in self.files.items()]
            items = json.loads(fetch(edge, f"/v1/responses/{respond(edge, self.response)}/input_items"))["data"]
            verdicts.check(
                f"{self.name}: {edge.name} has the files and all turns", all(intact) and len(items) == 5, intact
            )
        edge = edges[0]
        wait_for("the batch to end", lambda: json.loads(fetch(edge, self.batch))["status"] != "in_progress", 120, 0.5)
        batch = json.loads(fetch(edge, self.batch))
        files = [
            fetch(edge, f"/v1/files/{batch[name]}/content")
            for name in ("output_file_id", "error_file_id")
            if batch[name]
        ]
        results = sorted(json.loads(line)["custom_id"] for line in b"".join(files).splitlines())
        counts = batch["request_counts"]
        verdicts.check(
            f"{self.name}: each line has one result",
            results == sorted(self.tags) and counts["failed"] <= interrupted,
            counts,
        )
        repeated = [tag for tag in self.tags if len(self.server.work[tag]) > 1]
        verdicts.check(f"{self.name}: no line reached the model twice", not repeated, repeated)


def outage(fleet: Fleet, store: SeaweedFS, work: Work, verdicts: Verdicts) -> None:
    edge = fleet.edges("eu")[0]
    store.stop()
    wait_for(
        "doctor to report the bucket",
        lambda: f"{edge.name} cannot use the bucket" in fleet.run("doctor").stdout,
        poll_s=1,
    )
    stored = {"model": "m", "input": "Hello.", "store": True}
    calls = [("/v1/files", None), (work.batch, None), ("/v1/responses", stored), (CHAT, catalog.chat("m", "plain"))]
    statuses = [request(edge, KEY, path, body)[0] for path, body in calls]
    verdicts.check("outage: only what needs the bucket gets 503", statuses == [503, 503, 503, 200], statuses)
    work.response = respond(edge, respond(edge))
    store.start()
    wait_for(
        "the edges to use the bucket",
        lambda: all(request(one, KEY, "/v1/files")[0] == 200 for one in fleet.edges()),
        poll_s=0.5,
    )
    work.check(verdicts, fleet.edges())


def finish_upgrade(fleet: Fleet, new: str) -> None:
    """Upgrades the central nodes, and raises the format level."""
    fleet.binary = new
    for node in fleet.with_role("central"):
        fleet.stop(node, signal.SIGTERM)
        fleet.start(node)
        wait_for(
            node.name,
            lambda: all(member["reachable"] for member in fleet.query("status")["members"]),
            ignoring=RuntimeError,
        )
    wait_for("the newest level", lambda: fleet.operate("nodes", "level", "5"), poll_s=1, ignoring=RuntimeError)


def erasure(fleet: Fleet, store: SeaweedFS, verdicts: Verdicts, new: str) -> None:
    """A mesh of the earlier release has no grace period, and `new` edges erase once its upgrade is finished."""

    def content() -> list[str]:
        keys = [key for region in {edge.region for edge in fleet.edges()} for key in store.keys(region)]
        return [key for key in keys if "tenant-0@" in key and "/tenants/" not in key]

    before, file = len(content()), fleet.home / "other.yaml"
    file.write_text("tenants: [{name: other}]")
    fleet.operate("config", "apply", "-f", str(file), "--prune")
    if fleet.query("status")["level"] < 5:
        finish_upgrade(fleet, new)
    else:
        fleet.wait_for_configuration()
        kept = len(content())
        verdicts.check("a tenant that left the files keeps its objects", kept >= before, f"{kept} of {before}")
        fleet.operate("tenants", "erase", "tenant-0", "--yes")
    wait_for("the tenant's erasure", lambda: not content(), poll_s=1)
    verdicts.check("a deleted tenant's objects leave the buckets", before > 0, f"{before} objects")


def replace_edges(fleet: Fleet, store: SeaweedFS, server: ModelServer, verdicts: Verdicts) -> None:
    first, second, bucket = fleet.add_edge("eu"), fleet.add_edge("eu"), store.edge_table("eu")
    handed_over = Work("handover", first, server)
    fleet.end_edge(first, signal.SIGTERM)
    handed_over.check(verdicts, [second])

    work, third = Work("migration", second, server), fleet.add_edge("eu", bucket)
    fleet.end_edge(second, signal.SIGTERM)
    work.check(verdicts, [third])

    fleet.add_edge("us", store.edge_table("us"))
    for name, how, interrupted in [("kill", signal.SIGKILL, MAX_IN_FLIGHT), ("stop", signal.SIGTERM, 0)]:
        old = fleet.edges("eu")[0]
        fleet.add_edge("eu", bucket)
        work = Work(name, old, server)
        fleet.end_edge(old, how)
        work.check(verdicts, fleet.edges(), interrupted)
    handed_over.check(verdicts, fleet.edges())

    outage(fleet, store, Work("outage", fleet.edges("eu")[0], server), verdicts)


def mix_releases(fleet: Fleet, store: SeaweedFS, server: ModelServer, verdicts: Verdicts, new: str) -> None:
    """The fleet runs the earlier release. Each version reads the other's objects, and finishes its batches."""
    bucket = store.edge_table("eu")
    for name, writing, reading in [("old-to-new", fleet.binary, new), ("new-to-old", new, fleet.binary)]:
        writer = fleet.add_edge("eu", bucket, binary=writing)
        reader = fleet.add_edge("eu", bucket, binary=reading)
        # An edge of another region has to ask over the mesh.
        remote = fleet.add_edge("us", binary=reading)
        finished = Work(f"{name}-beside", writer, server)
        finished.check(verdicts, [reader, writer])

        # Once the writer is gone, only the bucket has these objects.
        unfinished = Work(f"{name}-takeover", writer, server)
        fleet.end_edge(writer, signal.SIGKILL)
        status = json.loads(fetch(reader, unfinished.batch))["status"]
        verdicts.check(f"{name}: the writer left its batch unfinished", status == "in_progress", status)
        unfinished.check(verdicts, [reader], MAX_IN_FLIGHT)

        successor = fleet.add_edge("eu", bucket, binary=writing)
        fleet.end_edge(reader, signal.SIGTERM)
        unfinished.check(verdicts, [remote, successor], MAX_IN_FLIGHT)
        for edge in (remote, successor):
            fleet.end_edge(edge, signal.SIGTERM)
    # This edge erases the objects of both versions.
    fleet.add_edge("eu", bucket, binary=new)


def main() -> None:
    verdicts, server, size = Verdicts(), ModelServer(output_tokens=40, tokens_per_s=40), catalog.Size(1, 1, 1)
    binary, *released = sys.argv[1:]
    with Fleet(released[0] if released else binary) as fleet, SeaweedFS(fleet.home / "s3") as store:
        model = catalog.priced_model("m", replicas=catalog.replicas(server.url, "eu", "us"))
        fleet.apply({**catalog.tenants(size), **catalog.keys(size, range(1)), "models": [model]})
        if released:
            mix_releases(fleet, store, server, verdicts, binary)
        else:
            replace_edges(fleet, store, server, verdicts)
        billed = sum(receipt["cost"] for receipt in fleet.receipts() if receipt["values"]["tenant"] == "tenant-0")
        served = sum(one.cost for one in server.all_work())
        verdicts.check("no more is billed than was served", 0 < billed <= served, f"{billed} of {served} nano-dollars")
        erasure(fleet, store, verdicts, binary)
        verdicts.finish()


if __name__ == "__main__":
    main()
