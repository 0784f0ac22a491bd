"""Checks of HTTP/3, HTTP/2 and HTTP/1.1 with libcurl (the curl_cffi package). BASE_URL must use https."""

import json

from curl_cffi import requests

from check import BASE_URL, CA, KEY, MODEL, TIMEOUT, check, main, need

HEAD = {"authorization": f"Bearer {KEY}"}
CHAT = {
    "model": MODEL,
    "messages": [{"role": "user", "content": "Describe the sea in three sentences."}],
    "max_tokens": 24,
    "temperature": 0,
}
NAMES = {1: "1.0", 2: "1.1", 3: "2", 30: "3"}


def request(version: str, **more: object) -> requests.Response:
    return requests.request(
        more.pop("method", "POST"),
        BASE_URL + "/v1/" + more.pop("path", "chat/completions"),
        headers=HEAD,
        http_version=version,
        verify=CA or False,
        timeout=TIMEOUT,
        **more,
    )


def expect_version(r: requests.Response, version: str) -> None:
    got = NAMES.get(int(r.http_version), r.http_version)
    need(got == version, f"the response came over HTTP/{got}")
    need(r.status_code == 200, f"status {r.status_code}: {r.text[:200]}")


@check
def h3_chat() -> object:
    r = request("v3only", json=CHAT)
    expect_version(r, "3")
    return repr(r.json()["choices"][0]["message"]["content"][:40])


@check
def h3_stream() -> object:
    r = request("v3only", json=CHAT | {"stream": True}, stream=True)
    pieces = list(r.iter_content())
    expect_version(r, "3")
    events = [x for x in b"".join(pieces).split(b"\n\n") if x.startswith(b"data:")]
    need(events[-1] == b"data: [DONE]" and len(events) > 3, f"{len(events)} events")
    json.loads(events[0][5:])
    return f"{len(events)} events in {len(pieces)} pieces"


@check
def h2_chat() -> None:
    expect_version(request("v2", json=CHAT), "2")


@check
def h1_chat() -> None:
    expect_version(request("v1", json=CHAT), "1.1")


@check
def alt_svc() -> object:
    r = request("v2", method="GET", path="models")
    a = r.headers.get("alt-svc", "")
    need("h3=" in a, f"alt-svc is {a!r}: browsers would not discover HTTP/3")
    return a


main("http3-libcurl")
