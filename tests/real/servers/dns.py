"""Replicas from dnsmasq, which has the records of a headless Service. Each pod is a TLS server on loopback."""

import os
import tempfile
from functools import partial
from pathlib import Path

from harness.checks import require, wait_for
from harness.gateway import Gateway
from harness.processes import Process, free_port
from harness.web import Json, Request, Response, Server, json_response, self_signed

KEY = "sk-of-the-pods"
DOMAIN = "svc.cluster.test"
PODS = ["127.0.0.2", "127.0.0.3", "127.0.0.4"]
# More than a datagram holds.
MANY = 100
PORT, DNS_PORT = free_port(), free_port()
broken: set[str] = set()


def pod(address: str, request: Request) -> Response:
    """Answers with its own address, if the request has the Service's name and key."""
    is_valid = (request.headers["host"], request.headers.get("authorization")) == (f"pods.ai:{PORT}", f"Bearer {KEY}")
    choice = {"index": 0, "message": {"role": "assistant", "content": address}, "finish_reason": "stop"}
    return json_response({"choices": [choice]}, 200 if is_valid and address not in broken else 500)


def start_dns(gateway: Gateway, pods: list[str]) -> Process:
    command = (
        f"dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --port={DNS_PORT}"
        " --listen-address=127.0.0.1 --bind-interfaces"
    ).split()
    for number, pod in enumerate(pods):
        command.append(f"--host-record=pods.ai.{DOMAIN},pod-{number}.{DOMAIN},{pod}")
        command.append(f"--srv-host=_api._tcp.pods.ai.{DOMAIN},pod-{number}.{DOMAIN},{PORT},0,{100 // len(pods)}")
    command += [f"--host-record=many.{DOMAIN},127.0.1.{n + 1}" for n in range(MANY)]
    return gateway.spawn(command, "dnsmasq.log")


def model(name: str, url: str, discover: str, serving: Json) -> Json:
    replica = {"name": "r0", "url": url, "discover": discover, "credential": KEY}
    # Only a private host makes a model free by default, and a budget refuses one without a price.
    return {"name": name, "catalogue": "self-hosted", "replicas": [replica], "serving": serving}


def answering(gateway: Gateway, name: str) -> set[str]:
    answers = [gateway.chat(name).json() for _ in range(12)]
    return {one["choices"][0]["message"]["content"] if "choices" in one else "error" for one in answers}


def counts(gateway: Gateway, name: str) -> tuple[object, object]:
    row = gateway.query("regions")["models"].get(name, {}).get("regions", {}).get("local", {})
    return row.get("ready"), row.get("replicas")


def check(gateway: Gateway) -> None:
    wait = partial(wait_for, timeout_s=120, poll_s=0.5)
    urls = dict.fromkeys(["a", "aaaa", "ip"], f"https://pods.ai:{PORT}") | {"srv": "https://_api._tcp.pods.ai"}
    models = [model(kind, url, kind, {"balance": "round_robin"}) for kind, url in urls.items()]
    both = {*PODS[:2], "::1"}
    expected = {"a": set(PODS[:2]), "aaaa": {"::1"}, "ip": both, "srv": both}
    with start_dns(gateway, [*PODS[:2], "::1"]):
        gateway.publish({"models": [*models, model("many", f"http://many:{PORT}", "a", {"probe": False})]})
        wait("every pod answers", lambda: {kind: answering(gateway, kind) for kind in urls} == expected)
        wait("the counts", lambda: counts(gateway, "srv") == (3, 3) and counts(gateway, "many")[1] == MANY)
        require("A, AAAA and SRV records are replicas", f"127.0.0.3:{PORT}" in gateway.run("regions").stdout)
        require("a large answer is counted whole", f"local {MANY}" in gateway.run("status").stdout)

    with start_dns(gateway, PODS[1:]):
        wait("the new pods", lambda: answering(gateway, "a") == answering(gateway, "srv") == set(PODS[1:]))
    wait("the failed lookup", lambda: "r0 of a cannot be resolved" in gateway.run("doctor").stdout)
    require("pods come and go, and a failed lookup keeps them", answering(gateway, "a") == set(PODS[1:]))

    broken.add(PODS[1])
    require("a failing pod fails no request", answering(gateway, "a") == {PODS[2]})
    wait("its ejection", lambda: f"ejected: replica r0.{PODS[1]}-{PORT} of a" in gateway.run("regions").stdout)

    with start_dns(gateway, []):
        wait("the end of the pods", lambda: counts(gateway, "a")[0] == 0)
        require("a name without records loses its replicas", answering(gateway, "a") == {"error"})
    with start_dns(gateway, PODS[:1]):
        wait("the first new pod", lambda: answering(gateway, "a") == {PODS[0]})


def main() -> None:
    with tempfile.TemporaryDirectory() as directory:
        certificate = Path(directory, "pod.pem")
        tls = self_signed(certificate, "DNS:pods.ai")
        for address in [*PODS, "::1"]:
            Server(partial(pod, address), host=address, port=PORT, tls=tls)
        variables = {
            "PORTOLAN_NAMESERVERS": f"127.0.0.1:{DNS_PORT}",
            "LOCALDOMAIN": f"other.{DOMAIN} {DOMAIN}",
            "RES_OPTIONS": "ndots:5",
            "SSL_CERT_FILE": str(certificate),
        }
        with Gateway(os.environ["PORTOLAN"], variables=variables) as gateway:
            check(gateway)


if __name__ == "__main__":
    main()
