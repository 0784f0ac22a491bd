"""Replicas from dnsmasq, which has the records of a headless Service. Each pod is a TLS server on loopback."""

import json
import socket
import ssl
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from processes import KEY, Processes, check, free_port, model, processes, wait_for

DOMAIN = "svc.cluster.test"
PODS = ["127.0.0.2", "127.0.0.3", "127.0.0.4"]
# More than a datagram holds.
MANY = 100
PORT, DNS_PORT = free_port(), free_port()
broken: set[str] = set()


class Pod(BaseHTTPRequestHandler):
    """Answers with its own address, if the request has the Service's name and key."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        address = self.connection.getsockname()[0]
        is_valid = (self.headers["host"], self.headers["authorization"]) == (f"pods.ai:{PORT}", f"Bearer {KEY}")
        choice = {"index": 0, "message": {"role": "assistant", "content": address}, "finish_reason": "stop"}
        body = json.dumps({"choices": [choice]}).encode()
        self.send_response(200 if is_valid and address not in broken else 500)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_arguments: object) -> None:
        pass


class Ipv6Server(ThreadingHTTPServer):
    address_family = socket.AF_INET6


def start_pods(run: Processes) -> None:
    command = (
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout pod.key -out pod.pem"
        " -subj /CN=pods -addext subjectAltName=DNS:pods.ai -addext basicConstraints=critical,CA:FALSE"
    )
    subprocess.run(command.split(), cwd=run.directory, check=True, capture_output=True)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(run.directory / "pod.pem", run.directory / "pod.key")
    for server in [*(ThreadingHTTPServer((pod, PORT), Pod) for pod in PODS), Ipv6Server(("::1", PORT), Pod)]:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()


def publish(run: Processes, pods: list[str]) -> None:
    if "dnsmasq" in run.running:
        run.stop("dnsmasq")
    command = (
        f"dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ --port={DNS_PORT}"
        " --listen-address=127.0.0.1 --bind-interfaces"
    ).split()
    for number, pod in enumerate(pods):
        command.append(f"--host-record=pods.ai.{DOMAIN},pod-{number}.{DOMAIN},{pod}")
        command.append(f"--srv-host=_api._tcp.pods.ai.{DOMAIN},pod-{number}.{DOMAIN},{PORT},0,{100 // len(pods)}")
    run.start("dnsmasq", command + [f"--host-record=many.{DOMAIN},127.0.1.{n + 1}" for n in range(MANY)])


def answering(run: Processes, name: str) -> set[str]:
    answers = [run.chat(name) for _ in range(12)]
    return {one["choices"][0]["message"]["content"] if "choices" in one else "error" for one in answers}


def counts(run: Processes, name: str) -> tuple[object, object]:
    row = json.loads(run.portolan("regions", "--json"))["models"].get(name, {}).get("regions", {}).get("local", {})
    return row.get("ready"), row.get("replicas")


def main(run: Processes) -> None:
    start_pods(run)
    publish(run, [*PODS[:2], "::1"])
    urls = dict.fromkeys(["a", "aaaa", "ip"], f"https://pods.ai:{PORT}") | {"srv": "https://_api._tcp.pods.ai"}
    models = [
        model(kind, [url], {"discover": kind, "credential": KEY}, serving={"balance": "round_robin"})
        for kind, url in urls.items()
    ]
    run.start_gateway(
        [*models, model("many", [f"http://many:{PORT}"], {"discover": "a"}, serving={"probe": False})],
        PORTOLAN_NAMESERVERS=f"127.0.0.1:{DNS_PORT}",
        LOCALDOMAIN=f"other.{DOMAIN} {DOMAIN}",
        RES_OPTIONS="ndots:5",
        SSL_CERT_FILE="pod.pem",
    )
    both = {*PODS[:2], "::1"}
    expected = {"a": set(PODS[:2]), "aaaa": {"::1"}, "ip": both, "srv": both}
    wait_for("every pod answers", lambda: {kind: answering(run, kind) for kind in urls} == expected)
    wait_for("the counts", lambda: counts(run, "srv") == (3, 3) and counts(run, "many")[1] == MANY)
    check("A, AAAA and SRV records are replicas", f"127.0.0.3:{PORT}" in run.portolan("regions"))
    check("a large answer is counted whole", f"local {MANY}" in run.portolan("status"))

    publish(run, PODS[1:])
    wait_for("the new pods", lambda: answering(run, "a") == answering(run, "srv") == set(PODS[1:]))
    run.stop("dnsmasq")
    wait_for("the failed lookup", lambda: "r0 of a cannot be resolved" in run.portolan("doctor"))
    check("pods come and go, and a failed lookup keeps them", answering(run, "a") == set(PODS[1:]))

    broken.add(PODS[1])
    check("a failing pod fails no request", answering(run, "a") == {PODS[2]})
    wait_for("its ejection", lambda: f"ejected: replica r0.{PODS[1]}-{PORT} of a" in run.portolan("regions"))

    publish(run, [])
    wait_for("the end of the pods", lambda: counts(run, "a")[0] == 0)
    check("a name without records loses its replicas", answering(run, "a") == {"error"})
    publish(run, PODS[:1])
    wait_for("the first new pod", lambda: answering(run, "a") == {PODS[0]})


if __name__ == "__main__":
    with processes() as started:
        main(started)
