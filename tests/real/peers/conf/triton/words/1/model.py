import os
import sys

# Triton's Python backend ignores PYTHONPATH, so the virtual environment is added here.
sys.path.insert(0, os.environ["TRITON_SITE_PACKAGES"])

import threading
import time

import numpy as np
import triton_python_backend_utils as pb


class TritonPythonModel:
    """Streams the words of its input in reverse order, one response for each word."""

    def execute(self, requests: list["pb.InferenceRequest"]) -> None:
        for r in requests:
            threading.Thread(target=self.respond, args=(r, r.get_response_sender())).start()

    def respond(self, r: "pb.InferenceRequest", sender: "pb.InferenceResponseSender") -> None:
        def number(name: str, default: int) -> int:
            t = pb.get_input_tensor_by_name(r, name)
            return int(t.as_numpy().reshape(-1)[0]) if t is not None else default

        text = pb.get_input_tensor_by_name(r, "text_input").as_numpy().reshape(-1)[0].decode()
        delay = number("delay_ms", 20) / 1000
        words = text.split()[::-1][: number("max_tokens", 64)]
        if not words:
            sender.send(pb.InferenceResponse([], error=pb.TritonError("text_input is empty")))
        for w in words:
            if r.is_cancelled():
                break
            sender.send(pb.InferenceResponse([pb.Tensor("text_output", np.array([(w + " ").encode()], dtype=object))]))
            time.sleep(delay)
        sender.send(flags=pb.TRITONSERVER_RESPONSE_COMPLETE_FINAL)
