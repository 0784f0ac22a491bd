"""AWS's protocols: Signature Version 4, request validation by botocore's service model, and event stream framing."""

import json
import re
import struct
import zlib
from functools import cache
from typing import Any

import botocore.session
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from botocore.validate import ParamValidator

from .script import Json
from .service import Refusal, Request, require


def check_signature(request: Request, credential: str, region: str) -> None:
    """Signs the request again with botocore, and compares."""
    key_id, secret = credential.split(":")
    timestamp = request.headers.get("x-amz-date", "")
    scope = f"{key_id}/{timestamp[:8]}/{region}/bedrock/aws4_request"
    pattern = rf"AWS4-HMAC-SHA256 Credential={scope}, ?SignedHeaders=(\S+), ?Signature=(\w+)"
    if given := re.fullmatch(pattern, request.headers.get("authorization", "")):
        headers = {name: request.headers.get(name, "") for name in given[1].split(";")}
        copy = AWSRequest("POST", f"http://{request.headers['host']}{request.target}", headers, request.content)
        copy.context["timestamp"] = timestamp
        signer = SigV4Auth(Credentials(key_id, secret), "bedrock", region)
        if given[2] == signer.signature(signer.string_to_sign(copy, signer.canonical_request(copy)), copy):
            return
    raise Refusal("The request signature we calculated does not match the signature you provided.", 403)


@cache
def input_shape(operation: str) -> Any:  # noqa: ANN401
    return botocore.session.Session().get_service_model("bedrock-runtime").operation_model(operation).input_shape


def check_input(operation: str, parameters: Json) -> None:
    report = ParamValidator().validate(parameters, input_shape(operation))
    require(not report.has_errors(), report.generate_report())
    check_constraints(parameters, input_shape(operation), operation)


def check_constraints(value: Any, shape: Any, place: str) -> None:  # noqa: ANN401
    """The maximums, patterns and enumerations of the service model, which botocore leaves to the server."""
    limits = shape.metadata
    if "max" in limits:
        size = value if isinstance(value, int | float) else len(value)
        require(size <= limits["max"], f"Value at '{place}' failed to satisfy constraint: at most {limits['max']}")
    if "pattern" in limits:
        require(re.fullmatch(limits["pattern"], value), f"Value at '{place}' must match {limits['pattern']}")
    if "enum" in limits:
        require(value in limits["enum"], f"Value at '{place}' must be one of {limits['enum']}")
    if shape.type_name == "list":
        for index, item in enumerate(value):
            check_constraints(item, shape.member, f"{place}.{index}")
    elif shape.type_name == "structure" and not shape.is_document_type:
        for name, member in value.items():
            check_constraints(member, shape.members[name], f"{place}.{name}")


def event_frame(kind: str, payload: Json) -> bytes:
    fields = {":event-type": kind, ":content-type": "application/json", ":message-type": "event"}
    string_type = 7
    headers = b"".join(
        bytes([len(name)]) + name.encode() + struct.pack(">BH", string_type, len(value)) + value.encode()
        for name, value in fields.items()
    )
    content = json.dumps(payload).encode()
    prelude = struct.pack(">II", len(headers) + len(content) + 16, len(headers))
    frame = prelude + struct.pack(">I", zlib.crc32(prelude)) + headers + content
    return frame + struct.pack(">I", zlib.crc32(frame))
