"""What the mock upstream and the load generators agree on: HTTP/1.1 framing, and the content of responses."""

import hashlib
import re
from collections.abc import Iterator

CONTENT_LENGTH = re.compile(rb"\r\ncontent-length: *(\d+)", re.IGNORECASE)
LAST_CHUNK = b"\r\n0\r\n\r\n"
ANSWER = " ".join(["The order was sent from our store last week and should reach you within two days."] * 9)
"""The text of every response that is not streamed. With it, a response has about 1 KB."""
CHUNK_MARK = "~"
"""Ends the text of each chunk of a stream and occurs nowhere else, so that chunks can be counted without parsing."""
CHUNK_GAP_S = 0.1
CHUNK_TOKENS = 4


def chunk_text(number: int) -> str:
    """The text of a stream's chunk."""
    return f" word {number}{CHUNK_MARK}"


def dechunk(body: bytes | bytearray) -> bytes:
    """Removes the chunked transfer coding from a complete body."""
    pieces, at = [], 0
    while size := int(body[at : (line_end := body.index(b"\r\n", at))], 16):
        pieces.append(body[line_end + 2 : line_end + 2 + size])
        at = line_end + size + 4
    return b"".join(pieces)


def _strings(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _strings(item)


def digest(request: object) -> str:
    """A hash of the long strings in a request: its prompts and images. Conversion between APIs does not change it."""
    return hashlib.sha256("\0".join(sorted(text for text in _strings(request) if len(text) > 200)).encode()).hexdigest()
