import os
import sys

# Triton's Python backend ignores PYTHONPATH, so the virtual environment is added here.
sys.path.insert(0, os.environ["TRITON_SITE_PACKAGES"])

import triton_python_backend_utils as pb


class TritonPythonModel:
    """Computes SUM = A + B. Inputs of different shapes are an error."""

    def execute(self, requests: list["pb.InferenceRequest"]) -> list["pb.InferenceResponse"]:
        responses = []
        for r in requests:
            a = pb.get_input_tensor_by_name(r, "A").as_numpy()
            b = pb.get_input_tensor_by_name(r, "B").as_numpy()
            if a.shape != b.shape:
                responses.append(
                    pb.InferenceResponse([], error=pb.TritonError(f"shapes differ: {a.shape} and {b.shape}"))
                )
            else:
                responses.append(pb.InferenceResponse([pb.Tensor("SUM", a + b)]))
        return responses
