"""Twelve models on four declared GPUs in two regions: demand shifts, a server is killed, and a region is lost.

Usage: many_models.py [DIRECTORY]. With the directory of a cluster of kubernetes.sh, it uses the Kubernetes driver.

All models load the same small weights. Each has its own API key, so a request that reaches the wrong server fails.
"""

import contextlib
import json
import os
import signal
import ssl
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.checks import require, wait_for
from harness.fleet import Fleet
from harness.web import Json

MODELS = [f"model-{number}" for number in range(12)]
FIRST_PORTS = {"eu": 18160, "us": 18170}
GPUS_PER_REGION = 2
API_SERVER = "https://kubernetes.default.svc"
API_TOKEN = "test-token"
POD_PORT = 8000
LOAD_S = 15
"""An upper bound of a server's start on a busy machine."""


def server_command(model: str, host: str, port: object) -> str:
    return (
        f"llama-server --model {os.environ['MODEL']} --alias {model} --api-key key-of-{model} --host {host} "
        f"--port {port} --ctx-size 1024 --parallel 4 --threads 1 --metrics --offline --no-webui"
    )


def process_driver(mesh: Fleet, region: str) -> str:
    pid_file = f"{mesh.home}/{region}." + "{{model}}.{{replica}}.pid"
    commands = {
        "start": server_command("{{upstream_model}}", "127.0.0.1", "{{port}}") + f" & echo $! > {pid_file}",
        "check": f"kill -0 $(cat {pid_file})",
        "stop": f"kill $(cat {pid_file}) || true",
    }
    return "\n".join(f"process.{name} = {json.dumps(['sh', '-c', text])}" for name, text in commands.items())


def kubernetes_driver(mesh: Fleet, region: str, cluster: Path) -> str:
    """Also creates the Deployments, in the namespace with the region's name."""
    authorities = cluster / "certs/apiserver.crt"
    (cluster / "gpus").write_text(str(GPUS_PER_REGION))
    (mesh.home / "token").write_text(API_TOKEN)
    for model in MODELS:
        script = f"echo $$ > {mesh.home}/{region}.{model}.$$.pid; exec {server_command(model, '0.0.0.0', POD_PORT)}"
        request = urllib.request.Request(
            f"{API_SERVER}/apis/apps/v1/namespaces/{region}/deployments",
            json.dumps(deployment(model, script)).encode(),
            {"authorization": f"Bearer {API_TOKEN}", "content-type": "application/json"},
        )
        urllib.request.urlopen(request, context=ssl.create_default_context(cafile=authorities)).close()
    return (
        f'[placement.kubernetes]\nurl = "{API_SERVER}"\ntoken_file = "{mesh.home}/token"\n'
        f'authorities = "{authorities}"\nnamespace = "{region}"\nport = {POD_PORT}'
    )


def deployment(model: str, script: str) -> Json:
    container = {
        "name": "server",
        "image": "localhost/llama.cpp",
        "command": ["env", "OMP_NUM_THREADS=1", f"PATH={os.environ['PATH']}", "sh", "-c", script],
        "ports": [{"name": "api", "containerPort": POD_PORT}],
        "readinessProbe": {"httpGet": {"path": "/health", "port": "api"}},
        "resources": {"limits": {"example.com/gpu": 1}},
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
    }
    security = {"runAsNonRoot": True, "seccompProfile": {"type": "RuntimeDefault"}}
    pod = {"metadata": {"labels": {"app": model}}, "spec": {"securityContext": security, "containers": [container]}}
    spec = {"replicas": 0, "selector": {"matchLabels": {"app": model}}, "template": pod}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": f"{model}-v1"}, "spec": spec}


def placed(model: str, **more: object) -> Json:
    placement = {"weights_gb": 1, "min_replicas": 0, "credential": f"key-of-{model}", **more}
    return {"name": model, "price": {"input": 1, "output": 2}, "context": 256, "serving": {"placement": placement}}


def servers(mesh: Fleet, region: str = "*", model: str = "*") -> list[int]:
    """The process ids of the servers that run."""
    running = []
    for file in mesh.home.glob(f"{region}.{model}.*.pid"):
        with contextlib.suppress(OSError, ValueError):
            pid = int(file.read_text())
            if Path(f"/proc/{pid}/cmdline").read_bytes().startswith(b"llama-server"):
                running.append(pid)
    return running


def kill(pids: list[int]) -> None:
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def ready(mesh: Fleet, region: str) -> list[str]:
    """The model of each ready replica."""
    fleet = mesh.query("models", "placement", "status")["fleets"][region]
    return [replica["model"] for replica in fleet["replicas"] if replica["stage"] == "ready"]


def failures(mesh: Fleet, models: list[str]) -> list[bytes]:
    """Sends one request for each model at the same time, to the edges in turn."""
    edges = mesh.edges()
    with ThreadPoolExecutor(len(models)) as pool:
        calls = [
            pool.submit(mesh.chat, model, edge=edges[index % len(edges)], max_tokens=2)
            for index, model in enumerate(models)
        ]
    return [call.result().body for call in calls if b'"choices"' not in call.result().body]


def shift_demand(mesh: Fleet) -> None:
    require("no server runs before the first request", not servers(mesh), servers(mesh))
    for models in MODELS[:4], MODELS[4:8], MODELS[8:]:
        began = time.monotonic()
        failed = failures(mesh, models)
        seconds = time.monotonic() - began
        require(f"{', '.join(models)} answer their first requests, in {seconds:.1f} s", not failed, failed)
        counts = [len(servers(mesh, region)) for region in FIRST_PORTS]
        require("no region has more servers than GPUs", max(counts) <= GPUS_PER_REGION, counts)


def kill_server(mesh: Fleet) -> None:
    model = ready(mesh, "eu")[0]
    kill(servers(mesh, model=model))
    began = time.monotonic()
    wait_for("the killed server's model", lambda: not failures(mesh, [model]), poll_s=1)
    seconds = time.monotonic() - began
    require(f"a killed server's model answers again after {seconds:.1f} s", seconds < LOAD_S + 10)


def lose_region(mesh: Fleet) -> None:
    models = ready(mesh, "us")
    require("us serves models that eu lacks", set(models) - set(ready(mesh, "eu")) and not failures(mesh, models))
    for node in mesh.nodes.values():
        if node.region == "us":
            mesh.stop(node)
    kill(servers(mesh, "us"))
    began = time.monotonic()
    wait_for("the lost region's models", lambda: not failures(mesh, models), timeout_s=300, poll_s=1)
    seconds = time.monotonic() - began
    require(f"the lost region's models answer from eu after {seconds:.1f} s", seconds < LOAD_S + 30)


def raise_minimum(mesh: Fleet) -> None:
    model = MODELS[0]
    starts = len(list(mesh.home.glob(f"eu.{model}.*.pid")))
    mesh.apply({"models": [placed(model, min_replicas=2)]})
    wait_for("two replicas of one model", lambda: ready(mesh, "eu") == [model, model], timeout_s=300, poll_s=1)
    starts = len(list(mesh.home.glob(f"eu.{model}.*.pid"))) - starts
    require("a minimum of two takes two starts", starts == 2 and not failures(mesh, [model]), starts)


def main(mesh: Fleet, cluster: Path | None) -> None:
    for region, port in FIRST_PORTS.items():
        driver = kubernetes_driver(mesh, region, cluster) if cluster else process_driver(mesh, region)
        nodes = f'nodes = [{{ name = "here", gpus = {GPUS_PER_REGION}, gpu_gb = 1 }}]'
        mesh.add_edge(region, f"[placement]\n{nodes}\nfirst_port = {port}\n{driver}")
    mesh.publish({"models": [placed(model) for model in MODELS]})
    mesh.operate("models", "placement", "auto", "on")
    wait_for("both drivers", lambda: len(mesh.query("models", "placement", "status")["fleets"]) == len(FIRST_PORTS))
    shift_demand(mesh)
    kill_server(mesh)
    lose_region(mesh)
    raise_minimum(mesh)


if __name__ == "__main__":
    with Fleet(os.environ["PORTOLAN"]) as started:
        try:
            main(started, Path(sys.argv[1]) if sys.argv[1:] else None)
        finally:
            # Placed servers outlive their edges.
            for edge in started.edges():
                started.stop(edge)
            kill(servers(started))
