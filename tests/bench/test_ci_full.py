"""Tests the selection, verdicts and exit status of `.ci/full`, in a copy whose parts are short shell scripts."""

import re
import shutil
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
MET = "figure speed 2 ms '<=' 3"
MISSED = "figure speed 3.3 µs '<=' 3"


class Full(unittest.TestCase):
    """Each test has a copy of its own."""

    def setUp(self) -> None:
        """Copies the runner, and takes away its installation of tools."""
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        shutil.copytree(REPOSITORY / ".ci", self.root / ".ci")
        for name in ("tests/lib.sh", "tests/bench/requirements.txt"):
            (self.root / name).parent.mkdir(exist_ok=True)
            shutil.copy(REPOSITORY / name, self.root / name)
        with (self.root / ".ci/common.sh").open("a") as common:
            common.write("install_tools() { :; }\n")
        self.environment = ["env", "-u", "PORTOLAN", f"TMPDIR={self.root}"]

    def _define(self, parts: dict[str, str]) -> None:
        """Each key is a part's name, kind, group and needs, and each value is its script."""
        rows = ["part kind group needs command"]
        for row, script in parts.items():
            name = row.split()[0]
            (self.root / f"{name}.sh").write_text(f"source tests/lib.sh\n{script}\n")
            rows.append(f"{row} bash {name}.sh")
        runner = self.root / ".ci/full"
        runner.write_text(re.sub(r"PARTS='[^']*'", "\n".join(["PARTS='", *rows, "'"]), runner.read_text()))

    def _run(self, *arguments: str, limit_s: int = 60) -> tuple[int, str]:
        """The exit status, and the output with single spaces."""
        command = [*self.environment, f"PART_LIMIT_S={limit_s}", str(self.root / ".ci/full"), *arguments]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
        return done.returncode, re.sub(" +", " ", done.stdout + done.stderr)

    def _list(self, *arguments: str) -> list[str]:
        return [line.split()[0] for line in self._run("--list", *arguments)[1].splitlines()[1:]]

    def test_a_kind_selects_its_parts_and_their_builds(self) -> None:
        """A part of the kind `both` belongs to both."""
        rows = ["build-quick build - -", "build-release build - -", "a check g quick", "b both - quick"]
        self._define(dict.fromkeys([*rows, "c measure g release"], ""))
        self.assertEqual(self._list("check"), ["build-quick", "a", "b"])
        self.assertEqual(self._list("measure"), ["build-release", "b", "c"])
        self.assertEqual(self._list("measure", "g"), ["build-release", "c"])
        self.assertEqual(self._list(), ["build-release", "a", "b", "c"])
        self.assertEqual(self._run("check", "c")[0], 2)
        self.assertEqual(self._run("measure", "unknown")[0], 2)

    def test_only_check_tolerates_a_missed_target(self) -> None:
        """Each run shows the figure."""
        self._define({"a both - -": MISSED})
        for arguments, expected in ((["check"], 0), (["measure"], 3), (["a"], 3), ([], 3)):
            status, output = self._run(*arguments)
            self.assertEqual(status, expected, output)
            self.assertIn("a speed 3.3 µs <= 3 µs MISSED\n", output)

    def test_a_broken_part_outweighs_a_missed_target(self) -> None:
        """Later parts still run, and the broken part's figures are kept."""
        self._define({"a measure - -": f"{MET}; exit 3", "b measure - -": MISSED})
        status, output = self._run("measure")
        self.assertEqual(status, 1)
        self.assertIn("BROKE with status 3", output)
        self.assertIn("a speed 2 ms <= 3 ms met\nb speed 3.3 µs <= 3 µs MISSED\n", output)

    def test_comparisons_are_numeric(self) -> None:
        """Only a comparison with `=` is met at its target."""
        values = ("-20", "10.0", "100")
        verdicts = {"<": "met MISSED MISSED", "<=": "met met MISSED", ">": "MISSED MISSED met", ">=": "MISSED met met"}
        lines = [f"figure x {value} s '{comparison}' 10" for comparison in verdicts for value in values]
        self._define({"a measure - -": "\n".join(lines)})
        found = re.findall(r"^a x .* (\w+)$", self._run("measure")[1], re.MULTILINE)
        self.assertEqual(found, " ".join(verdicts.values()).split())

    def test_python_and_node_print_the_same_form(self) -> None:
        """A name may have a colon, a unit may be missing, and a note may have any text."""
        python = 'from harness.figures import figure; figure("x: y", 1e6, "", ">", 0.5, {200: (1, 2)})'
        node = f'(await import("{REPOSITORY}/tests/console/figures.mjs")).figure("z", 1 / 3, "ms", "<", 1, "a, b")'
        script = f"PYTHONPATH='{REPOSITORY}/tests/bench' python3 -c '{python}'\nnode --input-type=module -e '{node}'"
        self._define({"a measure - -": script})
        status, output = self._run("measure")
        self.assertEqual(status, 0, output)
        self.assertIn("a x: y 1000000 > 0.5 met\na z 0.333 ms < 1 ms met\n", output)

    def test_no_figure_escapes_judgement(self) -> None:
        """A figure is not missing, malformed, or in a part that `measure` leaves out."""
        for kind, script, fault in (
            ("measure", "", "without a figure"),
            ("both", "", "without a figure"),
            ("measure", f"{MET}; figure speed nan ms '<' 1", "with a malformed figure"),
            ("check", MET, "with a figure"),
        ):
            with self.subTest(fault):
                self._define({f"a {kind} - -": script})
                status, output = self._run()
                self.assertEqual(status, 1)
                self.assertIn(f"BROKE {fault}", output)

    def test_a_broken_build_ends_the_run(self) -> None:
        """The parts would check an outdated executable."""
        self._define({"build-quick build - -": "false", "a check - quick": "touch ran"})
        self.assertEqual(self._run("check")[0], 1)
        self.assertFalse((self.root / "ran").exists())

    def test_a_part_breaks_at_the_limit(self) -> None:
        """A part that hangs does not hold up the run."""
        self._define({"a check - -": "sleep 600"})
        status, output = self._run("check", limit_s=1)
        self.assertEqual(status, 1)
        self.assertIn("BROKE at the limit of 1 s", output)

    def test_a_signal_ends_the_part_after_its_clean_up(self) -> None:
        """The output is shown while the part runs."""
        script = "create_work_directory; at_exit echo cleaned; spawn server sleep 600; echo started; await_exit server"
        self._define({"a check - -": script})
        command = [*self.environment, str(self.root / ".ci/full"), "check"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as run:
            assert run.stdout is not None
            self.assertIn("started\n", run.stdout)
            run.send_signal(signal.SIGTERM)
            self.assertIn("cleaned\n", run.stdout)
        self.assertEqual(run.returncode, 130)


if __name__ == "__main__":
    unittest.main()
