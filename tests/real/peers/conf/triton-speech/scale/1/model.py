"""A model with a fixed cost per call, whatever its number of rows."""

import os
import sys
import time

# Triton's Python backend ignores PYTHONPATH, so the virtual environments are added here.
sys.path.extend(os.environ["TRITON_SITE_PACKAGES"].split(":"))

import triton_python_backend_utils as pb

SECONDS_PER_CALL = 0.04


class TritonPythonModel:
    """Computes SCALED = VALUES * FACTOR. A factor of zero in any row fails the call."""

    def execute(self, requests: list["pb.InferenceRequest"]) -> list["pb.InferenceResponse"]:
        responses = []
        for request in requests:
            time.sleep(SECONDS_PER_CALL)
            values, factor = (pb.get_input_tensor_by_name(request, name).as_numpy() for name in ("VALUES", "FACTOR"))
            if factor.all():
                responses.append(pb.InferenceResponse([pb.Tensor("SCALED", values * factor)]))
            else:
                error = pb.TritonError(f"a factor is zero in {values.tolist()}", pb.TritonError.INVALID_ARG)
                responses.append(pb.InferenceResponse([], error=error))
        return responses
