#!/usr/bin/env python3
"""An edge's peak memory for a batch of 50,000 lines, as a ratio to that for 5,000, on disk and with SeaweedFS.

Each batch runs at a new edge, from the upload to the download of its results.

Usage: batch_memory.py PORTOLAN
"""

import json
import signal
import sys

from harness import catalog
from harness.checks import require, wait_for
from harness.figures import figure
from harness.fleet import Fleet
from harness.model_server import ModelServer
from harness.seaweedfs import SeaweedFS
from stored_objects import CHAT, fetch, upload

SMALL = 5_000
LARGE = 50_000
MAX_ID_BYTES = 512
MAX_RATIO = 1.25


def line(number: int) -> str:
    """About 1 KB, with the longest `custom_id`, since the edge must find duplicates among them."""
    body = catalog.chat("m", "batch " * 64, max_tokens=16)
    return json.dumps({"custom_id": str(number).zfill(MAX_ID_BYTES), "method": "POST", "url": CHAT, "body": body})


def peak_mib(fleet: Fleet, settings: str, lines: int) -> int:
    edge = fleet.add_edge("eu", settings)
    file = upload(edge, "\n".join(map(line, range(lines))).encode())
    order = {"input_file_id": file, "endpoint": CHAT, "completion_window": "24h"}
    path = "/v1/batches/" + json.loads(fetch(edge, "/v1/batches", order))["id"]
    running = ("validating", "in_progress")
    wait_for("the batch to end", lambda: json.loads(fetch(edge, path))["status"] not in running, 600, 1)
    batch = json.loads(fetch(edge, path))
    require("every line succeeds", batch["request_counts"]["completed"] == lines, batch["request_counts"])
    results = fetch(edge, f"/v1/files/{batch['output_file_id']}/content").count(b"\n")
    require("every line has a result", results == lines, results)
    peak = edge.memory_mib("VmHWM")
    fleet.end_edge(edge, signal.SIGTERM)
    return peak


def main() -> None:
    # Lines take half a second, so that both batches reach the largest window.
    server = ModelServer(output_tokens=2, tokens_per_s=4, slots=2_048)
    size = catalog.Size(1, 1, 1)
    with Fleet(sys.argv[1]) as fleet, SeaweedFS(fleet.home / "s3") as store:
        provider = {"name": "vendor", "base_url": server.url, "credential": "sk-vendor", "direct": ["eu"]}
        upstream = {"providers": [provider], "models": [catalog.priced_model("m", provider="vendor")]}
        fleet.apply({**catalog.tenants(size), **catalog.keys(size, range(1), usd=1_000), **upstream})
        for place, settings in (("on disk", ""), ("in a bucket", store.edge_table("eu"))):
            small = peak_mib(fleet, settings, SMALL)
            large = peak_mib(fleet, settings, LARGE)
            name = f"peak memory for ten times the lines {place}"
            figure(name, large / small, "", "<=", MAX_RATIO, f"{large} and {small} MiB")


if __name__ == "__main__":
    main()
