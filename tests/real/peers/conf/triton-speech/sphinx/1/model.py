"""Speech recognition with PocketSphinx. A pause ends a segment."""

import os
import re
import sys

# Triton's Python backend ignores PYTHONPATH, so the virtual environments are added here.
sys.path.extend(os.environ["TRITON_SITE_PACKAGES"].split(":"))

import numpy as np
import triton_python_backend_utils as pb
from pocketsphinx import Decoder

FRAMES_PER_SECOND = 100
PAUSE_SECONDS = 0.5


class TritonPythonModel:
    """Takes 16-bit mono samples at 16 kHz."""

    def initialize(self, _arguments: dict[str, str]) -> None:
        self.decoder = Decoder(samprate=16000, loglevel="FATAL")

    def execute(self, requests: list["pb.InferenceRequest"]) -> list["pb.InferenceResponse"]:
        return [self.transcribe(request) for request in requests]

    def transcribe(self, request: "pb.InferenceRequest") -> "pb.InferenceResponse":
        self.decoder.start_utt()
        self.decoder.process_raw(pb.get_input_tensor_by_name(request, "AUDIO").as_numpy().tobytes(), full_utt=True)
        self.decoder.end_utt()
        phrases: list[str] = []
        starts: list[float] = []
        ends: list[float] = []
        for found in self.decoder.seg() or []:
            # Brackets mark silence and noise, and a number in parentheses marks a pronunciation.
            if found.word[0] in "<[":
                continue
            word = re.sub(r"\(\d+\)$", "", found.word)
            start, end = found.start_frame / FRAMES_PER_SECOND, found.end_frame / FRAMES_PER_SECOND
            if ends and start - ends[-1] < PAUSE_SECONDS:
                phrases[-1] += f" {word}"
                ends[-1] = end
            else:
                phrases.append(word)
                starts.append(start)
                ends.append(end)
        return pb.InferenceResponse(
            [
                pb.Tensor("PHRASES", np.array(phrases, dtype=object)),
                pb.Tensor("START", np.array(starts, dtype=np.float32)),
                pb.Tensor("END", np.array(ends, dtype=np.float32)),
            ]
        )
