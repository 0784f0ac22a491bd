"""Serves an imitation on a free loopback port."""

import threading
import traceback
from collections.abc import Iterator
from contextlib import contextmanager

from harness import web

from .service import Refusal, Request, Service


@contextmanager
def serving(service: Service) -> Iterator[str]:
    """Yields the server's URL."""
    lock = threading.Lock()

    def handle(request: web.Request) -> web.Stream:
        with lock:
            try:
                reply = service.handle(Request(request.target, request.headers, request.body))
            except (LookupError, TypeError, ValueError, AttributeError):
                service.refusals.append(f"the imitation failed: {traceback.format_exc()}")
                reply = service.error_reply(Refusal("The imitation failed."))
        return web.Stream(reply.chunks, reply.status, {"content-type": reply.content_type, **reply.headers})

    with web.Server(handle) as server:
        yield server.url
