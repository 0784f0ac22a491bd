"""The programs that Portolan is compared with, and the mock upstream behind all of them."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from harness import web
from harness.processes import REAL_HOME, SEARCH_PATH, Process, StartError, free_port, install, isolated
from harness.web import Json, Response

from . import system
from .system import MeasurementError, require

BENCH = Path(__file__).resolve().parents[1]


def fetch(port: int, path: str, body: bytes | None = None, key: str = "") -> Response:
    """One request to a loopback port on a new connection: a POST if it has a body."""
    headers = {"anthropic-version": "2023-06-01"} if path == "/v1/messages" else {}
    return web.fetch(f"http://127.0.0.1:{port}{path}", body, key, headers)


def responds(port: int, path: str) -> bool:
    """Whether a server answers at all."""
    try:
        return fetch(port, path).status > 0
    except OSError:
        return False


class Upstream:
    """The process of the mock upstream."""

    def __init__(self, cores: set[int]) -> None:
        with system.running_on(cores):
            self._process = subprocess.Popen([sys.executable, "-Bm", "proxies.mock"], cwd=BENCH, stdout=subprocess.PIPE)
        assert self._process.stdout
        self.pid, self.port = self._process.pid, int(self._process.stdout.readline())

    def control(self, **settings: object) -> int:
        """Changes the mock's responses, and returns the number of requests that it has served."""
        return int(fetch(self.port, "/control", json.dumps(settings).encode()).body)

    def close(self) -> None:
        """Ends the process."""
        self._process.terminate()
        self._process.wait()


@dataclass(frozen=True)
class Site:
    """What all gateways share."""

    home: Path
    upstream: Upstream
    certificate: Path
    private_key: Path
    ca: Path


class Gateway:
    """A column of the table. This base class is the column without a gateway."""

    name = "direct"

    def __init__(self, site: Site) -> None:
        self.site = site
        self.port = self.tls_port = site.upstream.port

    def version(self) -> str:
        """The program's own description of its version."""
        return ""

    def start(self, cores: set[int], keys: Sequence[str]) -> None:
        """Starts a new process with a worker for each core, whose allocator has no memory left from earlier loads."""

    def stop(self) -> None:
        """Ends what `start` started."""

    def pids(self) -> list[int]:
        """The processes whose CPU time and memory are measured."""
        return []

    def inspect(self, response: Response) -> dict[str, float]:
        """Checks the gateway's own headers, and returns what they add to a sample."""
        return {}

    def check_requests(self, count: int) -> None:
        """Checks the gateway's own account of the `count` requests that it has served since `start`."""


class Program(Gateway):
    """A third-party gateway, which runs only during its own measurements."""

    ready_path = "/"

    def __init__(self, site: Site, executable: str) -> None:
        super().__init__(site)
        self.executable = executable
        self.home = site.home / self.name
        self.home.mkdir()
        self.environment = isolated(self.home)
        self._process: Process | None = None

    def configure(self, workers: int, keys: Sequence[str]) -> list[str]:
        """Writes the configuration, and returns the program's arguments."""
        raise NotImplementedError

    def _output(self, *command: str) -> str:
        done = subprocess.run(command, env=self.environment, capture_output=True, text=True, check=True)
        return (done.stdout + done.stderr).strip()

    def start(self, cores: set[int], keys: Sequence[str]) -> None:
        self.port = free_port()
        self.tls_port = free_port()
        command = [self.executable, *self.configure(len(cores), keys)]
        with system.running_on(cores):
            self._process = Process(command, self.home / "log", self.environment, self.home)
        try:
            self._process.wait_until(self.name, lambda: responds(self.port, self.ready_path), 300)
        except StartError as error:
            raise MeasurementError(error) from None

    def stop(self) -> None:
        if self._process and self._process.is_running():
            workers = self.pids()[1:]
            if self._process.stop() == -signal.SIGKILL:
                for pid in workers:
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)

    def pids(self) -> list[int]:
        return system.family(self._process.pid) if self._process else []


class Nginx(Program):
    """nginx checks a key, a rate and a concurrency limit. It does not log or buffer."""

    name = "nginx"

    def __init__(self, site: Site) -> None:
        install("from_apt nginx nginx-light")
        super().__init__(site, shutil.which("nginx", path=SEARCH_PATH) or "nginx")

    def version(self) -> str:
        return self._output(self.executable, "-v").removeprefix("nginx version: ")

    def configure(self, workers: int, keys: Sequence[str]) -> list[str]:
        known = " ".join(f'"Bearer {key}" 1;' for key in keys)
        temporary = " ".join(f"{use}_temp_path {use};" for use in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        (self.home / "nginx.conf").write_text(f"""
            daemon off; worker_processes {workers}; pid nginx.pid; error_log stderr error;
            {"user root;" if os.geteuid() == 0 else ""}
            events {{ worker_connections 8192; }}
            http {{
                access_log off; keepalive_requests 1000000000; keepalive_timeout 600s; {temporary}
                client_max_body_size 32m; client_body_buffer_size 128k;
                map_hash_max_size 65536; map_hash_bucket_size 512;
                map $http_authorization $known {{ default 0; {known} }}
                limit_req_zone $http_authorization zone=rate:8m rate=1000000r/s;
                limit_conn_zone $http_authorization zone=open:1m;
                upstream mock {{
                    server 127.0.0.1:{self.site.upstream.port}; keepalive 4096; keepalive_requests 1000000000;
                }}
                server {{
                    listen 127.0.0.1:{self.port} backlog=4096 reuseport;
                    listen 127.0.0.1:{self.tls_port} ssl http2;
                    ssl_certificate {self.site.certificate}; ssl_certificate_key {self.site.private_key};
                    ssl_protocols TLSv1.3;
                    location / {{
                        if ($known = 0) {{ return 401; }}
                        limit_req zone=rate burst=60000 nodelay; limit_conn open 60000;
                        proxy_pass http://mock; proxy_http_version 1.1; proxy_set_header Connection "";
                        proxy_buffering off; proxy_request_buffering off;
                    }}
                }}
            }}""")
        return ["-p", str(self.home), "-c", "nginx.conf", "-e", "stderr"]


def _typed(name: str, kind: str, **fields: object) -> Json:
    return {
        "name": f"envoy.{name}",
        "typed_config": {"@type": f"type.googleapis.com/envoy.extensions.{kind}", **fields},
    }


def _address(port: int, protocol: str = "TCP") -> Json:
    return {"socket_address": {"protocol": protocol, "address": "127.0.0.1", "port_value": port}}


class Envoy(Program):
    """Envoy only routes: it checks no key and no limit, and does not log."""

    name = "Envoy"

    @staticmethod
    def find() -> str | None:
        """The executable on PATH, or else the one that `tests/real/peers/envoy.sh install` has installed."""
        packaged = REAL_HOME.glob("venv-envoy/lib/python3.*/site-packages/envoy/_bin/envoy")
        return shutil.which("envoy") or next(map(str, packaged), None)

    def version(self) -> str:
        return self._output(self.executable, "--version").split("version: ")[-1]

    @staticmethod
    def _listener(name: str, address: Json, chain: Json, **manager: object) -> Json:
        route = {"match": {"prefix": "/"}, "route": {"cluster": "mock", "timeout": "0s"}}
        connections = _typed(
            "filters.network.http_connection_manager",
            "filters.network.http_connection_manager.v3.HttpConnectionManager",
            stat_prefix=name,
            route_config={"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": [route]}]},
            http_filters=[_typed("filters.http.router", "filters.http.router.v3.Router")],
            **manager,
        )
        return {"name": name, "address": address, "filter_chains": [{"filters": [connections], **chain}]}

    def _tls(self, protocol: str) -> Json:
        files = {"certificate_chain": self.site.certificate, "private_key": self.site.private_key}
        certificate = {field: {"filename": str(path)} for field, path in files.items()}
        return {"common_tls_context": {"alpn_protocols": [protocol], "tls_certificates": [certificate]}}

    def configure(self, workers: int, keys: Sequence[str]) -> list[str]:
        tls = _typed("transport_sockets.tls", "transport_sockets.tls.v3.DownstreamTlsContext", **self._tls("h2"))
        kind = "transport_sockets.quic.v3.QuicDownstreamTransport"
        quic = _typed("transport_sockets.quic", kind, downstream_tls_context=self._tls("h3"))
        udp = _address(self.tls_port, "UDP")
        listeners = [
            self._listener("plain", _address(self.port), {}),
            self._listener("tls", _address(self.tls_port), {"transport_socket": tls}),
            self._listener("quic", udp, {"transport_socket": quic}, codec_type="HTTP3", http3_protocol_options={})
            | {"udp_listener_config": {"quic_options": {}, "downstream_socket_config": {"prefer_gro": True}}},
        ]
        endpoints = [{"lb_endpoints": [{"endpoint": {"address": _address(self.site.upstream.port)}}]}]
        limits = dict.fromkeys(("max_connections", "max_pending_requests", "max_requests"), 8192)
        cluster = {
            "name": "mock",
            "type": "STATIC",
            "connect_timeout": "5s",
            "load_assignment": {"cluster_name": "mock", "endpoints": endpoints},
            "circuit_breakers": {"thresholds": [limits]},
        }
        bootstrap = {"static_resources": {"listeners": listeners, "clusters": [cluster]}}
        (self.home / "envoy.json").write_text(json.dumps(bootstrap))
        return ["-c", "envoy.json", "--concurrency", str(workers), "--disable-hot-restart", "--log-level", "warning"]


class LiteLlm(Program):
    """LiteLLM's Rust front and the Python worker behind it. It checks its master key, and has no database."""

    name = "LiteLLM"
    ready_path = "/health/liveliness"

    def __init__(self, site: Site) -> None:
        # The list has the packages of `litellm[proxy]` without those for its database and its enterprise licence.
        install('cd "$PEERS" && venv litellm-rust --no-deps -r constraints/litellm-rust.txt')
        super().__init__(site, str(REAL_HOME / "venv-litellm-rust/bin/litellm"))
        self.environment |= {
            "LITELLM_RUST_FIRST": "true",
            "LITELLM_LOG": "ERROR",
            "LITELLM_TELEMETRY": "False",
            "LITELLM_LOCAL_MODEL_COST_MAP": "True",
            "HF_HUB_OFFLINE": "1",
            "PYTHONPYCACHEPREFIX": str(REAL_HOME / "pycache"),
        }

    def version(self) -> str:
        script = "from importlib.metadata import version; print(version('litellm'))"
        return self._output(str(Path(self.executable).with_name("python")), "-c", script)

    def configure(self, workers: int, keys: Sequence[str]) -> list[str]:
        url = f"http://127.0.0.1:{self.site.upstream.port}"
        upstreams = {"local": ("hosted_vllm/mock", f"{url}/v1"), "messages": ("anthropic/claude-sonnet-4-5", url)}
        models = [
            {"model_name": name, "litellm_params": {"model": model, "api_base": base, "api_key": "unused"}}
            for name, (model, base) in upstreams.items()
        ]
        settings = {"model_list": models, "general_settings": {"master_key": keys[0]}}
        (self.home / "litellm.yaml").write_text(json.dumps(settings))
        return ["--config", "litellm.yaml", "--host", "127.0.0.1", "--port", str(self.port), "--num_workers", "1"]

    def inspect(self, response: Response) -> dict[str, float]:
        require("x-litellm-gateway" in response.headers, "the Rust front is not running")
        return {"forwarded_to_python": response.headers["x-litellm-gateway"] != "rust"}
