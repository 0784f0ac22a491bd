"""Shows that large input arrives unchanged."""

import hashlib
import os
import sys

# Triton's Python backend ignores PYTHONPATH, so the virtual environments are added here.
sys.path.extend(os.environ["TRITON_SITE_PACKAGES"].split(":"))

import numpy as np
import triton_python_backend_utils as pb


class TritonPythonModel:
    """Returns the SHA-256 of FILE in hexadecimal."""

    def execute(self, requests: list["pb.InferenceRequest"]) -> list["pb.InferenceResponse"]:
        files = (pb.get_input_tensor_by_name(request, "FILE").as_numpy()[0] for request in requests)
        digests = (np.array([hashlib.sha256(file).hexdigest()], dtype=object) for file in files)
        return [pb.InferenceResponse([pb.Tensor("SHA256", digest)]) for digest in digests]
