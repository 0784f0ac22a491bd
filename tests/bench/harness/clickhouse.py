"""ClickHouse servers on free loopback ports, a proxy that can hold back a response, and a mesh's settings for them."""

import signal
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Self

from .checks import wait_for
from .cluster import Cluster
from .mesh import Node
from .processes import PEERS, REAL_HOME, Process, free_port, install, is_listening, isolated
from .web import Request, Response, Server, fetch

ENGINES = ("debian", "chdb")
USERS = """<yandex>
<profiles><default/><writer><allow_ddl>0</allow_ddl></writer></profiles><quotas><default/></quotas>
<users>{}</users></yandex>"""
USER = "<{0}><password/><networks><ip>127.0.0.1</ip></networks><profile>{0}</profile><quota>default</quota></{0}>"


def post(url: str, body: bytes, user: str = "default") -> tuple[int, bytes]:
    """Sends a statement. Raises OSError if the server cannot be reached."""
    response = fetch(url, body, headers={"content-type": "text/plain", "x-clickhouse-user": user}, timeout_s=900)
    return response.status, response.body


class Service:
    """A process that listens at `port`. It keeps its directory until the context ends."""

    def __init__(self) -> None:
        self._directory = tempfile.TemporaryDirectory(prefix="portolan-clickhouse-")
        self.home, self.port = Path(self._directory.name), free_port()
        self.command: list[str] = []

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_error: object) -> None:
        self.stop()
        self._directory.cleanup()

    def start(self) -> None:
        """Starts it with an empty environment, and waits until it listens."""
        self.process = Process(self.command, self.home / "log", isolated(self.home), self.home)
        self.process.wait_until(self.command[0], lambda: is_listening(self.port))

    def stop(self) -> None:
        """Kills it."""
        self.process.stop(signal.SIGKILL)


class ZooKeeper(Service):
    """Debian's ZooKeeper, which replicated tables need."""

    def __init__(self) -> None:
        super().__init__()
        install("from_apt /usr/share/zookeeper/bin/zkServer.sh zookeeper")
        (self.home / "zoo.cfg").write_text(
            f"dataDir={self.home}\nclientPort={self.port}\nclientPortAddress=127.0.0.1\n"
            "tickTime=500\nadmin.enableServer=false\n"
        )
        main = "org.apache.zookeeper.server.ZooKeeperServerMain"
        self.command = ["java", "-XX:TieredStopAtLevel=1", "-cp", "/usr/share/java/zookeeper.jar", main, "./zoo.cfg"]


class ClickHouse(Service):
    """Debian's server, whose user `writer` may not create tables, or the current engine as chDB."""

    def __init__(self, engine: str) -> None:
        super().__init__()
        self.url, self.native_port = f"http://127.0.0.1:{self.port}", free_port()
        subprocess.run([PEERS / ("clickhouse.sh" if engine == "chdb" else "clickhouse18.sh"), "install"], check=True)
        if engine == "chdb":
            python, server = REAL_HOME / "venv-chdb/bin/python", PEERS / "servers/clickhouse_http.py"
            self.command = [str(python), str(server), str(self.port), str(self.home), ""]
        else:
            self.command = ["clickhouse-server", f"--config-file={self.home}/config.xml"]
            self._configure("")

    def replicate(self, keeper: ZooKeeper, replicas: list["ClickHouse"]) -> None:
        """Makes Debian's server, before it starts, a replica of the cluster `main`."""
        address = "<host>127.0.0.1</host><port>{}</port>"
        shard = "".join(f"<replica>{address.format(one.native_port)}</replica>" for one in replicas)
        self._configure(
            f"<zookeeper><node>{address.format(keeper.port)}</node></zookeeper>"
            f"<macros><replica>r{self.port}</replica></macros><distributed_ddl><path>/ddl</path></distributed_ddl>"
            f"<remote_servers><main><shard>{shard}</shard></main></remote_servers>"
            "<interserver_http_host>127.0.0.1</interserver_http_host>"
            f"<interserver_http_port>{free_port()}</interserver_http_port>"
        )

    def _configure(self, more: str) -> None:
        (self.home / "users.xml").write_text(USERS.format(USER.format("default") + USER.format("writer")))
        (self.home / "config.xml").write_text(
            "<yandex><logger><level>warning</level><console>1</console></logger><listen_host>127.0.0.1</listen_host>"
            f"<http_port>{self.port}</http_port><tcp_port>{self.native_port}</tcp_port><path>{self.home}/db/</path>"
            "<mark_cache_size>67108864</mark_cache_size><users_config>users.xml</users_config>"
            f"<timezone>Pacific/Auckland</timezone>{more}</yandex>"
        )

    def sql(self, statement: str) -> str:
        """Runs a statement that must succeed."""
        status, body = post(self.url, statement.encode())
        if status != 200:
            raise RuntimeError(f"{statement[:200]}: {body.decode()}")
        return body.decode().strip()


class Proxy:
    """Forwards statements to `target`, and calls `before_response` with each one that succeeded."""

    def __init__(self, target: str) -> None:
        self.target = target
        self.before_response: Callable[[bytes], object] = lambda _statement: None
        self.url = Server(self._forward).url

    def _forward(self, request: Request) -> Response:
        status, body = post(self.target + request.target, request.body, request.headers["x-clickhouse-user"])
        if status == 200:
            self.before_response(request.body)
        return Response(status, body)


def use_clickhouse(cluster: Cluster, url_of: Callable[[Node], str], user: str = "default", more: str = "") -> None:
    """Makes ClickHouse the store of each central node, and restarts them one at a time."""
    for node in cluster.with_role("central"):
        with Path(node.config).open("a") as config:
            config.write('\n[usage]\nstore = "clickhouse"\n')
            config.write(f'[usage.clickhouse]\nurl = "{url_of(node)}"\nuser = "{user}"\n{more}\n')
        cluster.stop(node, signal.SIGTERM)
        restart(cluster, node)


def restart(cluster: Cluster, node: Node) -> None:
    """Starts a central node, and waits until it runs and the mesh has a leader."""
    starts = Path(node.log).read_text().count("central node started")
    cluster.start(node)
    wait_for(f"{node.name} to start", lambda: Path(node.log).read_text().count("central node started") > starts)
    wait_for("a leader", lambda: cluster.run("usage", "store", "status").returncode == 0, poll_s=0.5)


def wait_until_in_use(cluster: Cluster) -> None:
    """Waits until ClickHouse answers the mesh's queries, and nothing fails."""

    def is_in_use() -> bool:
        status = cluster.run("usage", "store", "status").stdout
        return "usage is in ClickHouse" in status and "problem" not in status

    wait_for("ClickHouse to be the store", is_in_use, 120, 1)
