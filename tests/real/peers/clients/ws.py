"""Checks with the websockets package.

It connects to WS_PATH, sends each message of the JSON array WS_SEND, and expects WS_WANT JSON messages in return.
"""

import asyncio
import json
import os
import ssl

import websockets

from check import BASE_URL, CA, KEY, TIMEOUT, check, main, need

URL = BASE_URL.replace("http", "ws", 1) + os.environ.get("WS_PATH", "/v1/realtime")
SEND = json.loads(os.environ.get("WS_SEND", '["ping"]'))
WANT = int(os.environ.get("WS_WANT", len(SEND)))


def options(key: str = KEY) -> dict[str, object]:
    o = {"additional_headers": {"Authorization": f"Bearer {key}"}, "open_timeout": TIMEOUT, "proxy": None}
    if URL.startswith("wss:"):
        o["ssl"] = ssl.create_default_context(cafile=CA)
    return o


@check
def exchange() -> object:
    async def go() -> object:
        async with websockets.connect(URL, **options()) as w:
            got = []
            for m in SEND:
                await w.send(m if isinstance(m, str) else json.dumps(m))
            while len(got) < WANT:
                m = await asyncio.wait_for(w.recv(), TIMEOUT)
                got.append(json.loads(m))
            await w.ping()
            return f"{len(got)} messages back, the first {json.dumps(got[0])[:80] if got else ''}"

    return asyncio.run(go())


@check
def close_code() -> None:
    async def go() -> None:
        w = await websockets.connect(URL, **options())
        await w.close(1000, "done")
        need(w.close_code == 1000, f"close code {w.close_code}")

    asyncio.run(go())


@check
def bad_key() -> object:
    async def go() -> object:
        try:
            async with websockets.connect(URL, **options("sk-wrong")):
                pass
        except websockets.InvalidStatus as e:
            need(e.response.status_code in (401, 403), f"status {e.response.status_code}")
            return e.response.status_code
        raise AssertionError("a wrong key was accepted")

    return asyncio.run(go())


main("websockets")
