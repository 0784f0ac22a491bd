"""Checks that ClickHouse's reports follow the renaming of a region. Usage: clickhouse_rename.py PORTOLAN"""

import signal
import sys

from harness.checks import require, wait_for
from harness.clickhouse import ENGINES, ClickHouse
from harness.gateway import Gateway


def check(gateway: Gateway, server: ClickHouse) -> None:
    """Sends one request under each name, and expects all of them under the newest."""
    settings = gateway.home / "central.toml"
    settings.write_text(f'[usage]\nstore = "clickhouse"\n[usage.clickhouse]\nurl = "{server.url}"\n')
    node = gateway.nodes["serve"]
    for count, region in enumerate(("local", "eu", "west"), 1):
        gateway.stop(node, signal.SIGTERM)
        gateway.options = [f"--central-config={settings}", f"--region={region}"]
        gateway.start(node)
        wait_for(
            "the store", lambda: "usage is in ClickHouse" in gateway.run("usage", "store", "status").stdout, 120, 1
        )
        require("a request is served", gateway.chat("gpt-5-mini").status == 200)
        await_only_row(gateway, [region, str(count)], "--by", "region")
        await_only_row(gateway, ["main", str(count)], "--by", "tenant", "--region", region)


def await_only_row(gateway: Gateway, start: list[str], *options: str) -> None:
    """Waits until the report has one row, which begins with these cells."""

    def is_reported() -> bool:
        rows = gateway.operate("usage", "--format=csv", *options).splitlines()[1:]
        return [row.split(",")[: len(start)] for row in rows] == [start]

    wait_for(f"the row {start}", is_reported, poll_s=1)


if __name__ == "__main__":
    for engine in ENGINES:
        with ClickHouse(engine) as clickhouse, Gateway(sys.argv[1]) as mesh:
            check(mesh, clickhouse)
        print(f"PASS reports from {engine} follow two renamings")
