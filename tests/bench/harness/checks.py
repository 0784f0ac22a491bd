"""Waiting for a condition, and the verdicts that a script prints."""

import time
from collections.abc import Callable


def wait_for(
    what: str,
    condition: Callable[[], object],
    timeout_s: float = 60,
    poll_s: float = 0.1,
    ignoring: type[Exception] | tuple[type[Exception], ...] = (),
) -> None:
    """Polls until `condition` is true. If it never is, raises TimeoutError with `what` and the ignored error."""
    deadline = time.monotonic() + timeout_s
    while True:
        cause = ""
        try:
            if condition():
                return
        except ignoring as error:
            cause = f": {error}"
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out after {timeout_s} s waiting for {what}{cause}")
        time.sleep(poll_s)


def require(requirement: str, met: object, seen: object = "") -> None:
    """Prints the verdict of a step that later ones depend on, and exits if it failed."""
    if not met:
        raise SystemExit(f"FAIL {requirement}: {seen}")
    print("PASS", requirement, flush=True)


class Verdicts:
    """Prints each requirement with its measurement, and remembers whether all were met."""

    def __init__(self) -> None:
        self._failed: list[str] = []

    def check(self, requirement: str, met: bool, measured: object = "") -> None:
        """Records one requirement."""
        print("PASS" if met else "FAIL", f"{requirement}: {measured}".removesuffix(": "), flush=True)
        if not met:
            self._failed.append(requirement)

    def finish(self, evidence: str = "") -> None:
        """Exits with status 1 if a requirement was missed, and then prints `evidence` too."""
        if self._failed:
            raise SystemExit(f"{evidence}{len(self._failed)} requirements missed")
