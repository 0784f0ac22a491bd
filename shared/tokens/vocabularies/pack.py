"""Packs a tiktoken vocabulary: `pack.py < NAME.tiktoken | zstd -19 > NAME.zst`. README.md has the layout."""

import base64
import sys

lines = [line.split() for line in sys.stdin.buffer if line.strip()]
if [int(rank) for _token, rank in lines] != list(range(len(lines))):
    sys.exit("the ranks must count up from 0")
tokens = [base64.b64decode(token) for token, _rank in lines]
sys.stdout.buffer.write(bytes(map(len, tokens)) + b"\0" + b"".join(tokens))
