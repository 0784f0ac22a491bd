"""Reads the open problems from everything that shows them."""

import json
import re

from deployment import Deployment

from harness.web import Json, fetch

CONSOLE = "http://127.0.0.1:7600"
GAUGE = re.compile(r'^portolan_\w*problems\{kind="(\w+)",severity="\w+"\} (\d+)', re.MULTILINE)


def logged(log: str, change: str) -> list[str]:
    """The kinds of the problems that a log reports as `opened` or `closed`."""
    return re.findall(rf'problem {change}.*?\bkind="?(\w+)', log)


def kinds(problems: list[Json]) -> list[str]:
    return [problem["kind"] for problem in problems]


class Surfaces:
    """The surfaces of the first machine, with a session of its console."""

    def __init__(self, mesh: Deployment) -> None:
        self._mesh = mesh
        self._machine = mesh.first
        (code,) = re.findall(r"#code=(\S+)", mesh.first.run("portolan console"))
        with self._machine.host.entered():
            session = fetch(
                f"{CONSOLE}/v1/console/session", {"code": code}, headers={"origin": CONSOLE, "x-portolan-console": "1"}
            )
        self._cookie = session.headers["set-cookie"].partition(";")[0]

    def get(self, path: str) -> Json:
        """A response of the admin API to the console."""
        with self._machine.host.entered():
            return dict(fetch(CONSOLE + path, headers={"cookie": self._cookie}).json())

    def problems(self) -> list[Json]:
        return list(self.get("/v1/problems")["problems"])

    def printed(self, command: str) -> str:
        """The standard output of a command, whose exit status may report the problem."""
        return self._machine.run(f"portolan {command} 2>>../commands.log || true")

    def lists(self) -> dict[str, list[str]]:
        """The kinds on each surface that has an order. Any further complaint of `doctor` is false, and is included."""
        doctor = json.loads(self.printed("doctor --json"))
        listed = doctor["mesh_problems"]
        complaints = [row["message"] for row in doctor["findings"][len(listed) :] if row["status"] != "ok"]
        return {
            "console": kinds(self.get("/v1/live")["attention"]),
            "status": kinds(json.loads(self.printed("status --json"))["problems"]),
            "doctor": kinds(listed) + complaints,
        }

    def gauge(self) -> list[str]:
        with self._machine.host.entered():
            metrics = fetch("http://127.0.0.1:9090/metrics/central").text
        return sorted(kind for kind, count in GAUGE.findall(metrics) for _ in range(int(count)))

    def events(self, change: str) -> dict[str, list[str]]:
        """The kinds of all problems that were ever `opened` or `closed`, so that a false or flapping one shows."""
        return {
            "log": sorted(logged(self._machine.process.log.read_text(), change)),
            "webhook": sorted(kinds(self._mesh.webhook.problems(change))),
        }
