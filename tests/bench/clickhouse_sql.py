"""Runs a command once for each ClickHouse engine, with the address of a new server in CLICKHOUSE_URL."""

import argparse
import os
import subprocess

from harness.clickhouse import ENGINES, ClickHouse


def main() -> None:
    """Fails if the command does."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("command", nargs="+", help="the command, after `--`")
    command = parser.parse_args().command
    for engine in ENGINES:
        with ClickHouse(engine) as server:
            print("ClickHouse", server.sql("SELECT version()"), flush=True)
            subprocess.run(command, env={**os.environ, "CLICKHOUSE_URL": server.url}, check=True)


if __name__ == "__main__":
    main()
