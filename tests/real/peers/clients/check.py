"""Settings and the test runner for the Python client scripts.

Functions marked with @check run in order, and each prints one PASS or FAIL line. Names on the command line select some
of them. The exit status is 1 if any failed. The settings come from the environment:

BASE_URL  the server's URL, without /v1
KEY       the API key
CA        a PEM file of the authority that signed the server's certificate
MODEL, EMBED_MODEL, AUDIO_MODEL, GEMINI_MODEL  the models to request
AUDIO     a WAV file of spoken numbers (default: the one that stt.sh makes)
TIMEOUT   seconds that a request may take
TRACE     if set, a failure prints its traceback
"""

import os
import sys
import time
import traceback
from collections.abc import Callable

BASE_URL = os.environ["BASE_URL"].rstrip("/")
KEY = os.environ.get("KEY", "sk-real-llm")
CA = os.environ.get("CA")
MODEL = os.environ.get("MODEL", "smollm2-135m")
EMBED_MODEL = os.environ.get("EMBED_MODEL", "all-minilm-l6-v2")
AUDIO_MODEL = os.environ.get("AUDIO_MODEL", "pocketsphinx-en-us")
GEMINI_MODEL = os.environ.get("GEMINI_MODEL", "gemini-local")
AUDIO = os.environ.get("AUDIO") or os.path.join(os.environ["REAL_HOME"], "audio", "numbers.wav")
TIMEOUT = float(os.environ.get("TIMEOUT", "60"))

# A check fails by raising an exception. It may return a note to print after PASS.
Check = Callable[[], object]
checks: dict[str, Check] = {}


def check(function: Check) -> Check:
    checks[function.__name__] = function
    return function


def need(condition: object, message: object) -> None:
    if not condition:
        raise AssertionError(message)


def main(label: str) -> None:
    selected = sys.argv[1:] or list(checks)
    if unknown := set(selected) - set(checks):
        sys.exit(f"no such check: {', '.join(sorted(unknown))}; the checks are {', '.join(checks)}")
    failed = False
    for name in filter(selected.__contains__, checks):
        began = time.monotonic()
        try:
            verdict, note = "PASS", checks[name]() or ""
        except Exception as error:  # noqa: BLE001 - Any exception fails this check only.
            failed = True
            verdict, note = "FAIL", f"{type(error).__name__}: {' '.join(str(error).split())[:300]}"
            if os.environ.get("TRACE"):
                traceback.print_exc()
        print(f"{verdict} {label} {name} {time.monotonic() - began:.2f}s {note}".rstrip(), flush=True)
    sys.exit(int(failed))
