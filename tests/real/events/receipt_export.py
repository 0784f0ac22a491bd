"""Exports a real mesh's receipts by cursor and to librdkafka's mock cluster, and compares both with the usage store.

The mock brokers have neither TLS nor SASL, so a proxy in front of each terminates both.
"""

import concurrent.futures
import contextlib
import json
import socket
import ssl
import struct
import sys
import threading
from typing import Any

import confluent_kafka
import scramp

from harness import members
from harness.checks import wait_for
from harness.cluster import Cluster
from harness.web import self_signed

TOPIC = "portolan.receipts"
PASSWORD = "private-kafka-password"
METADATA, SASL_HANDSHAKE, API_VERSIONS, SASL_AUTHENTICATE = 3, 17, 18, 36
is_down = threading.Event()


def read_frame(stream: socket.socket) -> bytes:
    def read(count: int) -> bytes:
        data = b""
        while len(data) < count:
            part = stream.recv(count - len(data))
            if not part:
                raise ConnectionError
            data += part
        return data

    return read(int.from_bytes(read(4)))


def sized(data: bytes) -> bytes:
    return len(data).to_bytes(4) + data


def log_in(client: socket.socket) -> None:
    def receive(expected: int) -> tuple[bytes, bytes]:
        frame = read_frame(client)
        api, _version, correlation, name_length = struct.unpack(">hh4sh", frame[:10])
        assert api == expected, api
        return correlation, frame[10 + name_length :]

    mechanism = scramp.ScramMechanism("SCRAM-SHA-512")
    server = mechanism.make_server({"portolan": mechanism.make_auth_info(PASSWORD, iteration_count=4096)}.get)
    correlation, body = receive(SASL_HANDSHAKE)
    assert body[2:] == b"SCRAM-SHA-512"
    client.sendall(sized(correlation + bytes(6)))
    for take, reply in [
        (server.set_client_first, server.get_server_first),
        (server.set_client_final, server.get_server_final),
    ]:
        correlation, body = receive(SASL_AUTHENTICATE)
        take(body[4:].decode())
        client.sendall(sized(correlation + b"\0\0\xff\xff" + sized(reply().encode())))


def proxy(client: socket.socket, tls: ssl.SSLContext, broker: int, ports: dict[int, int]) -> None:
    """`ports` maps each broker's port to that of its proxy."""
    with (
        contextlib.suppress(OSError),
        socket.create_connection(("127.0.0.1", broker)) as upstream,
        tls.wrap_socket(client, server_side=True) as secured,
    ):
        request = read_frame(secured)
        assert int.from_bytes(request[:2]) == API_VERSIONS
        upstream.sendall(sized(request))
        secured.sendall(sized(read_frame(upstream)))
        log_in(secured)
        while True:
            request = read_frame(secured)
            upstream.sendall(sized(request))
            response = read_frame(upstream)
            if int.from_bytes(request[:2]) == METADATA:
                for own, advertised in ports.items():
                    response = response.replace(b".1" + own.to_bytes(4), b".1" + advertised.to_bytes(4))
            elif is_down.is_set():
                # The broker has the records, and the response is lost.
                return
            secured.sendall(sized(response))


def start_proxies(mesh: Cluster, brokers: list[int]) -> list[int]:
    tls = self_signed(mesh.home / "kafka.pem")
    listeners = {broker: socket.create_server(("127.0.0.1", 0)) for broker in brokers}
    ports = {broker: listener.getsockname()[1] for broker, listener in listeners.items()}

    def accept(broker: int) -> None:
        while True:
            client, _peer = listeners[broker].accept()
            threading.Thread(target=proxy, args=(client, tls, broker, ports), daemon=True).start()

    for broker in brokers:
        threading.Thread(target=accept, args=(broker,), daemon=True).start()
    return list(ports.values())


def check(mesh: Cluster) -> None:
    cluster = confluent_kafka.Producer({"test.mock.num.brokers": 3, "log_level": 3})
    metadata = cluster.list_topics(TOPIC, timeout=30)
    brokers = [broker.port for broker in metadata.brokers.values()]
    consumer = confluent_kafka.Consumer(
        {"bootstrap.servers": f"127.0.0.1:{brokers[0]}", "group.id": "test", "check.crcs": True}
    )
    consumer.assign([confluent_kafka.TopicPartition(TOPIC, index, 0) for index in metadata.topics[TOPIC].partitions])
    records: list[tuple[int, Any]] = []
    pulled: list[Any] = []

    def consume() -> dict[str, Any]:
        for message in consumer.consume(10_000, 0.2):
            assert not message.error(), message.error()
            records.append((message.partition(), json.loads(message.value())))
            assert message.key().decode() == records[-1][1]["id"]
        return {record["id"]: record for _partition, record in records}

    def pull() -> int:
        lines = mesh.operate("usage", "export", "--cursor-file", f"{mesh.home}/cursor").splitlines()
        pulled.extend(json.loads(line) for line in lines)
        return len(pulled)

    def send(count: int) -> None:
        expected = len(pulled) + count
        with concurrent.futures.ThreadPoolExecutor(8) as pool:
            statuses = set(pool.map(lambda _: mesh.chat("demo-small", max_tokens=4).status, range(count)))
        assert statuses == {200}, statuses
        wait_for(f"{expected} receipts by cursor", lambda: pull() >= expected)

    send(40)
    (mesh.home / "password").write_text(f"{PASSWORD}\n")
    addresses = json.dumps([f"127.0.0.1:{port}" for port in start_proxies(mesh, brokers)])
    members.restart_members(
        mesh,
        f'[usage.kafka]\nbrokers = {addresses}\nauthorities = "{mesh.home}/kafka.pem"\n'
        f'sasl = {{mechanism = "SCRAM-SHA-512", user = "portolan", password_file = "{mesh.home}/password"}}',
    )
    wait_for("the earlier receipts reach Kafka", lambda: len(consume()) == 40)
    is_down.set()
    send(60)
    wait_for("the outage is logged", lambda: "Kafka export failed" in mesh.logs())
    members.replace_leader(mesh)
    is_down.clear()
    send(20)
    wait_for("all receipts reach Kafka", lambda: len(consume()) >= 120)

    assert len(pulled) == 120 and consume() == {record["id"]: record for record in pulled}
    assert len(records) > 120, "a lost response causes duplicates"
    assert len({(partition, record["id"]) for partition, record in records}) == 120
    total = mesh.query("usage", "--since", "1d")["rows"][0]
    assert (total["calls"], total["cost"]) == (120, sum(record["receipt"]["cost"] for record in pulled))
    assert not mesh.operate("usage", "export", "--tenant", "nobody")
    assert PASSWORD not in mesh.logs()
    consumer.close()
    print(f"ok: 120 receipts by cursor, and in {len(records)} records at librdkafka {confluent_kafka.libversion()[0]}")


if __name__ == "__main__":
    with Cluster(sys.argv[1]) as local:
        check(local)
