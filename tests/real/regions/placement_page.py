"""Places models and loses a region, by the commands of the manual. See placement-page.sh."""

import shlex
import signal
import subprocess
from pathlib import Path

from machines import COMMAND_TIMEOUT_S, Page

from blocks import missing_line
from harness.checks import Verdicts, require, wait_for
from harness.processes import Process, is_listening

PAGE = Path(__file__).resolve().parents[3] / "docs/operate/placement.md"
REPORT_TIMEOUT_S = 10


def start_mesh(command: str) -> Process:
    """Starts a `portolan up`, and waits until it is ready."""
    mesh = Process(shlex.split(command), Path("up.log"))
    mesh.wait_until(command, lambda: "Ctrl-C stops" in mesh.output())
    return mesh


def run(command: str) -> str:
    """Returns the output of a command that must succeed. Its exports and functions last, as in a terminal."""
    script = f"set -e; touch shell; source ./shell\n{command}\nstatus=$?; (export -p; declare -f) >shell; exit $status"
    done = subprocess.run(
        ["bash", "-c", script], capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S, check=False
    )
    if done.returncode != 0:
        raise SystemExit(f"FAIL `{command}` exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def expect(command: str, shown: str) -> None:
    """Requires the output that the page shows. A status may lag behind the requests before it."""
    if command.endswith(" status"):
        wait_for(f"this status:\n{shown}", lambda: not missing_line(shown, run(command)), REPORT_TIMEOUT_S, 0.5)
    printed = run(command)
    missing = missing_line(shown, printed)
    require(f"`{command.splitlines()[0]}` does what the page shows", not missing, printed if missing else "")


def main() -> None:
    """Works in the current directory, with `portolan` on the path."""
    (create, _), add_drivers, (restart, _), *steps, end_servers = Page(PAGE, Verdicts()).remaining
    require("the new mesh stops", start_mesh(create).stop(signal.SIGINT) == 0)
    expect(*add_drivers)
    mesh = start_mesh(restart)
    for step in steps:
        expect(*step)
    require("the mesh stops although a region is frozen", mesh.stop(signal.SIGINT) == 0)
    ports = [int(file.stem) for file in Path("mesh").glob("*.pid")]
    require("the servers outlive their edges", bool(ports) and all(map(is_listening, ports)), ports)
    expect(*end_servers)
    wait_for("the servers to end", lambda: not any(map(is_listening, ports)), REPORT_TIMEOUT_S, 0.1)


if __name__ == "__main__":
    main()
