"""Checks of the KServe V2 protocol with NVIDIA's tritonclient, over gRPC (GRPC=host:port) and REST (BASE_URL).

WHICH names the server whose models to use: triton or mlserver. KEY_HEADER names the header that carries KEY.
"""

import os
import queue
import urllib.parse
from types import ModuleType

import numpy as np
import tritonclient.grpc as g
import tritonclient.http as h

from check import BASE_URL, CA, KEY, TIMEOUT, check, main, need

WHICH = os.environ.get("WHICH", "triton")
GRPC = os.environ["GRPC"]
u = urllib.parse.urlsplit(BASE_URL)
HEAD = {os.environ["KEY_HEADER"]: f"Bearer {KEY}"} if os.environ.get("KEY_HEADER") else {}
gc = g.InferenceServerClient(GRPC, ssl=bool(CA), root_certificates=CA)
hc = h.InferenceServerClient(
    u.netloc + u.path.rstrip("/"),
    ssl=u.scheme == "https",
    ssl_options={"ca_certs": CA} if CA else None,
    network_timeout=TIMEOUT,
    connection_timeout=TIMEOUT,
)
NAME = "add" if WHICH == "triton" else "iris"


def inputs(kind: ModuleType) -> list[object]:
    if WHICH == "triton":
        a, b = (kind.InferInput(n, [2, 3], "FP32") for n in "AB")
        a.set_data_from_numpy(np.array([[1, 2, 3], [4, 5, 6]], dtype=np.float32))
        b.set_data_from_numpy(np.full((2, 3), 0.5, dtype=np.float32))
        return [a, b]
    x = kind.InferInput("predict", [2, 4], "FP32")
    # Over REST, send plain JSON instead of Triton's binary extension.
    args = {} if kind is g else {"binary_data": False}
    x.set_data_from_numpy(np.array([[5.1, 3.5, 1.4, 0.2], [6.7, 3.0, 5.2, 2.3]], dtype=np.float32), **args)
    return [x]


def verify(r: g.InferResult | h.InferResult) -> list[float]:
    if WHICH == "triton":
        got = r.as_numpy("SUM")
        need(got.tolist() == [[1.5, 2.5, 3.5], [4.5, 5.5, 6.5]], got)
    else:
        got = r.as_numpy("predict")
        need(got.reshape(-1).tolist() == [0, 2], got)
    return got.reshape(-1).tolist()


@check
def grpc_live() -> None:
    need(gc.is_server_live(headers=HEAD) and gc.is_server_ready(headers=HEAD), "not live or not ready")
    need(gc.is_model_ready(NAME, headers=HEAD), "the model is not ready")
    try:
        ready = gc.is_model_ready("no-such-model", headers=HEAD)
    except g.InferenceServerException:
        ready = False  # MLServer returns the error UNKNOWN where Triton returns false.
    need(not ready, "an unknown model is ready")


@check
def grpc_metadata() -> object:
    s = gc.get_server_metadata(headers=HEAD)
    m = gc.get_model_metadata(NAME, headers=HEAD)
    return f"{s.name} {s.version}: {m.name} {m.platform} {[i.name for i in m.inputs]}"


@check
def grpc_infer() -> object:
    return verify(gc.infer(NAME, inputs(g), headers=HEAD, client_timeout=TIMEOUT))


@check
def grpc_infer_async() -> object:
    done = queue.Queue()
    for _ in range(8):
        gc.async_infer(
            NAME,
            inputs(g),
            callback=lambda result, error: done.put((result, error)),
            headers=HEAD,
            client_timeout=TIMEOUT,
        )
    for _ in range(8):
        r, e = done.get(timeout=TIMEOUT)
        need(e is None, e)
        verify(r)
    return "8 at once"


@check
def grpc_error() -> object:
    try:
        gc.infer("no-such-model", inputs(g), headers=HEAD)
    except g.InferenceServerException as e:
        return e.status()
    raise AssertionError("a request to an unknown model succeeded")


@check
def grpc_stream() -> object:
    if WHICH != "triton":
        return "(MLServer: no streaming model)"
    got = queue.Queue()
    gc.start_stream(callback=lambda result, error: got.put((result, error)), headers=HEAD)
    x = g.InferInput("text_input", [1], "BYTES")
    x.set_data_from_numpy(np.array([b"one two three four"], dtype=object))
    gc.async_stream_infer("words", [x], enable_empty_final_response=True, request_id="1")
    words = []
    while True:
        r, e = got.get(timeout=TIMEOUT)
        need(e is None, e)
        p = r.get_response()
        if p.parameters["triton_final_response"].bool_param:
            break
        words.append(r.as_numpy("text_output")[0].decode().strip())
    gc.stop_stream()
    need(words == ["four", "three", "two", "one"], words)
    return f"{len(words)} responses to one request"


@check
def rest_live() -> None:
    need(
        hc.is_server_live(headers=HEAD) and hc.is_server_ready(headers=HEAD) and hc.is_model_ready(NAME, headers=HEAD),
        "not ready",
    )


@check
def rest_infer() -> object:
    return verify(hc.infer(NAME, inputs(h), headers=HEAD))


@check
def rest_infer_gzip() -> object:
    return verify(
        hc.infer(
            NAME, inputs(h), headers=HEAD, request_compression_algorithm="gzip", response_compression_algorithm="gzip"
        )
    )


@check
def rest_error() -> object:
    try:
        hc.infer("no-such-model", inputs(h), headers=HEAD)
    except h.InferenceServerException as e:
        return e.status() or str(e)[:80]
    raise AssertionError("a request to an unknown model succeeded")


main(f"kserve-{WHICH}")
