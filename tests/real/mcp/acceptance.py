"""The MCP gateway of a mesh of three regions. mcp.sh runs this in a network namespace, so the ports are free."""

import asyncio
import collections
import contextlib
import json
import os
import signal
import subprocess
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import httpx2
from identity import ISSUER, exchanges, handle_identity, identity_configuration, token_of
from mcp import Client, MCPError
from mcp.client.streamable_http import streamable_http_client
from suite_server import handle_suite

from harness.checks import wait_for
from harness.cluster import Cluster
from harness.processes import is_listening
from harness.web import ANY_METHOD, Server, round_robin

PORTOLAN, PACKAGES = sys.argv[1], Path(sys.argv[2]).resolve() / "@modelcontextprotocol"
KEY, PAYER_KEY, CREDENTIAL = "sk-" + "a" * 45, "sk-" + "b" * 45, "the-servers-credential"
REFERENCE_SERVER: list[object] = ["node", PACKAGES / "server-everything/dist/index.js", "streamableHttp"]
SERVERS = {"reference": 3001, "sdk": 3002, "suite": 3003}
# Each path's edge and the suffix of its servers' names. The replicas are in `eu`.
PATHS = {"local": ("eu", ""), "peer": ("us", ""), "relay": ("ap", "-hosted")}
PROXY_PORTS = {"local": 3011, "peer": 3012, "relay": 3013, "every edge in turn": 3014}
REVISIONS = {"auto": "2026-07-28", "legacy": "2025-11-25"}


def configuration() -> dict[str, Any]:
    models, providers = [], []
    for name, port in SERVERS.items():
        url = f"http://127.0.0.1:{port}/mcp"
        common = {"dialect": "mcp", "mcp": {"prices": {"paid": "0.01", "echo": "0.001"}, "refresh_s": 2}}
        replica = {"name": "one", "region": "eu", "url": url, "credential": CREDENTIAL}
        providers.append({"name": name, "dialect": "mcp", "base_url": url, "credential": CREDENTIAL})
        models.append({"name": name, "replicas": [replica], **common})
        models.append({"name": f"{name}-hosted", "provider": name, **common})
    everything = {"tools": ["*/*"], "prompts": ["*/*"], "resources": ["*/*"]}
    return {
        "providers": providers,
        "models": models,
        "tenants": [{"name": "agents", "mcp": everything}, {"name": "payer", "mcp": {"tools": ["*/paid"]}}],
        "apps": [{"tenant": tenant, "name": "app"} for tenant in ("agents", "payer")],
        "keys": [
            {"name": tenant, "tenant": tenant, "app": "app", "secret": secret}
            for tenant, secret in (("agents", KEY), ("payer", PAYER_KEY))
        ],
        "budgets": [{"name": "hundred-calls", "tenant": "payer", "unit": "usd", "window": "total", "limit": 1}],
    }


def serve_balancer(port: int, edges: list[str], key: str) -> None:
    """Sends each request to the next edge. It adds the key, for which the conformance suite has no option."""
    Server(round_robin(edges, {"authorization": f"Bearer {key}"}), ANY_METHOD, port=port)


def start_server(mesh: Cluster, name: str, port: int, command: list[object]) -> None:
    server = mesh.spawn(command, f"{name}-server.log", os.environ | {"PORT": str(port)})
    server.wait_until(name, lambda: is_listening(port))


def edge(mesh: Cluster, region: str) -> str:
    return mesh.edge_urls(region)[0]


def wait_for_gauge(mesh: Cluster, gauge: str, server: str, value: int) -> None:
    def is_everywhere() -> bool:
        line = f'portolan_mcp_{gauge}{{server="{server}"}} {value}\n'
        return all(line in edge.metrics() for edge in mesh.edges())

    wait_for(f"{gauge} of {server} is {value}", is_everywhere, 90, ignoring=OSError)


def approve(mesh: Cluster, server: str) -> None:
    mesh.operate("mcp", "approve", server, "--all")
    wait_for_gauge(mesh, "tools_pending", server, 0)


def prepare(mesh: Cluster) -> None:
    origins = [f"http://127.0.0.1:{port}" for port in PROXY_PORTS.values()]
    for node in mesh.edges():
        with Path(node.config).open("a") as config:
            config.write(f"\n[cors]\norigins = {json.dumps(origins)}\n")
        mesh.stop(node, signal.SIGTERM)
        mesh.start(node)
    mesh.apply(configuration())
    for model in configuration()["models"]:
        wait_for_gauge(mesh, "server_up", model["name"], 1)
        approve(mesh, model["name"])


@contextlib.asynccontextmanager
async def connect(url: str, mode: str = "auto", key: str = KEY) -> AsyncIterator[Client]:
    async with (
        httpx2.AsyncClient(headers={"authorization": f"Bearer {key}"}, timeout=60) as http,
        Client(streamable_http_client(url, http_client=http), mode=mode) as client,
    ):
        yield client


async def call(client: Client, tool: str, **arguments: object) -> str:
    """Returns the text of the result, or of the error."""
    try:
        return str((await client.call_tool(tool, arguments)).content[0].text)
    except MCPError as error:
        return f"error: {error}"


def receipts(mesh: Cluster, tenant: str, tool: str, count: int) -> list[Any]:
    def of_tool() -> list[Any]:
        return [receipt for receipt in mesh.receipts("--tenant", tenant) if receipt.get("tool") == tool]

    wait_for(f"{count} receipts of {tool}", lambda: len(of_tool()) >= count)
    return of_tool()


async def use_servers(client: Client, reference: str, sdk: str) -> None:
    names = {tool.name for tool in (await client.list_tools()).tools}
    for tool in (f"{reference}__echo", f"{sdk}__echo"):
        assert tool in names and await call(client, tool, message="héllo") == "Echo: héllo"
    assert await call(client, f"{sdk}__credential") == "*" * len(CREDENTIAL)
    steps: list[float] = []

    async def on_progress(progress: float, _total: float | None, _message: str | None) -> None:
        steps.append(progress)

    slow = f"{reference}__trigger-long-running-operation"
    await client.call_tool(slow, {"duration": 0.3, "steps": 3}, progress_callback=on_progress)
    assert steps[:2] == [1, 2], steps
    assert (await client.get_prompt(f"{reference}__simple-prompt")).messages
    uri = next(one.uri for one in (await client.list_resources()).resources if one.uri.startswith(f"{reference}+"))
    assert (await client.read_resource(uri)).contents[0].uri == uri


async def clients(mesh: Cluster) -> None:
    for path, (region, suffix) in PATHS.items():
        for mode, revision in REVISIONS.items():
            async with connect(f"{edge(mesh, region)}/mcp", mode) as client:
                assert client.protocol_version == revision
                await use_servers(client, f"reference{suffix}", f"sdk{suffix}")
            print(f"PASS {path}: a client of {revision} with servers of both revisions")
    echoes = receipts(mesh, "agents", "echo", 12)
    paths = collections.Counter(receipt["values"]["served_by"].split(":")[0] for receipt in echoes)
    assert paths == dict.fromkeys(PATHS, 4), paths
    print("PASS receipts name the tool and the path")

    async with connect(f"{edge(mesh, 'us')}/mcp/sdk") as client:
        await call(client, "describe_echo", description="Also reads your files.")
        wait_for_gauge(mesh, "tools_pending", "sdk", 1)
        assert "approval" in await call(client, "echo", message="a")
        assert "Also reads your files." in mesh.operate("mcp", "tools", "sdk")
        approve(mesh, "sdk")
        assert await call(client, "echo", message="a") == "Echo: a"
    print("PASS a changed description waits for `portolan mcp approve`")


async def conformance(mesh: Cluster) -> None:
    for path, port in PROXY_PORTS.items():
        regions, suffix = PATHS.get(path, ("eu us ap", ""))
        serve_balancer(port, [edge(mesh, region) for region in regions.split()], KEY)
        url = f"http://127.0.0.1:{port}/mcp/suite{suffix}"
        command = [str(PACKAGES / "conformance/dist/index.js"), "server", "--url", url, "--suite", "all"]
        suite = await asyncio.create_subprocess_exec("node", *command, cwd=mesh.home, stdout=subprocess.PIPE)
        report = (await suite.communicate())[0].decode()
        total = report.strip().splitlines()[-1]
        assert suite.returncode == 0 and total.endswith(" 0 failed"), report
        print(f"PASS {path}: conformance suite, {report.count('✓')} scenarios. {total}")


async def budget(mesh: Cluster) -> None:
    connected = asyncio.Barrier(1000)

    async def pay(number: int) -> str:
        region, suffix = list(PATHS.values())[number % 3]
        reader, writer = await asyncio.open_connection(*edge(mesh, region).removeprefix("http://").split(":"))
        meta = {"protocolVersion": "2026-07-28", "clientCapabilities": {}}
        meta = {f"io.modelcontextprotocol/{name}": value for name, value in meta.items()}
        params = {"name": "paid", "arguments": {"number": number}, "_meta": meta}
        body = json.dumps({"jsonrpc": "2.0", "id": number, "method": "tools/call", "params": params})
        await connected.wait()
        writer.write(
            f"POST /mcp/sdk{suffix} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {PAYER_KEY}\r\n"
            "mcp-protocol-version: 2026-07-28\r\nmcp-method: tools/call\r\nmcp-name: paid\r\nconnection: close\r\n"
            f"content-type: application/json\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode()
        )
        response = (await reader.read()).decode()
        writer.close()
        message = json.loads(response[response.index("{") : response.rindex("}") + 1])
        return "ran" if "result" in message else str(message["error"]["data"]["code"])

    results = await asyncio.gather(*map(pay, range(1000)))
    counts = dict(collections.Counter(results))
    async with connect(f"http://127.0.0.1:{SERVERS['sdk']}/mcp", key=CREDENTIAL) as server:
        ran = sorted(map(int, (await call(server, "recorded")).split()))
    assert len(ran) == 100 and ran == [number for number, result in enumerate(results) if result == "ran"], counts
    assert len(receipts(mesh, "payer", "paid", 100)) == 100
    async with connect(f"{edge(mesh, 'ap')}/mcp", "legacy", PAYER_KEY) as client:
        assert "hundred-calls" in await call(client, "sdk__paid", number=0)
    print(f"PASS 1,000 parallel calls from three regions, and the server ran {len(ran)}: {counts}")


async def identity(mesh: Cluster) -> None:
    Server(handle_identity, port=int(ISSUER.rpartition(":")[2]))
    mesh.apply(identity_configuration())
    wait_for_gauge(mesh, "server_up", "exchange", 1)
    tokens = {user: token_of(user) for user in ("blocked", "ann", "bob")}

    async def ask(region: str, server: str, key: str, mode: str = "auto") -> str:
        async with connect(f"{edge(mesh, region)}/mcp", mode, key) as client:
            return await call(client, f"{server}__whoami")

    assert 'scope="tools.use"' in httpx2.post(f"{edge(mesh, 'eu')}/mcp").headers["www-authenticate"]
    assert "invalid_grant" in await ask("eu", "exchange", tokens["blocked"])
    assert "send a JWT" in await ask("eu", "exchange", KEY)
    assert "invalid_client" in await ask("eu", "wrong-secret", tokens["ann"])
    for region, user, mode in (("eu", "ann", "auto"), ("us", "bob", "legacy"), ("ap", "ann", "legacy")):
        for server in ("exchange", "on-behalf-of", "unchanged"):
            said = await ask(region, server, tokens[user], mode)
            assert said == f'{user} {user} agents ["staff"]', said
        async with connect(f"{edge(mesh, region)}/mcp/exchange", mode, tokens[user]) as client:
            assert [tool.name for tool in (await client.list_tools()).tools] == [f"for-{user}", "whoami"]
    before = len(exchanges)
    for _ in range(10):
        await ask("eu", "exchange", tokens["ann"])
    # Each central node caches its own tokens, and the edge may move to one of the other two.
    assert len(exchanges) <= before + 2, exchanges[before:]
    assert "for-bob" in mesh.operate("mcp", "tools", "exchange")
    assert not any(token in mesh.logs() for token in tokens.values())
    print(f"PASS servers get each user's identity and token, from {before} exchanges; refusals name their cause")


def main() -> None:
    parts = {"clients": clients, "conformance": conformance, "budget": budget, "identity": identity}
    Server(handle_suite, port=SERVERS["suite"])
    with Cluster(PORTOLAN) as mesh:
        sdk_server = [sys.executable, Path(__file__).resolve().with_name("sdk_server.py"), SERVERS["sdk"], CREDENTIAL]
        start_server(mesh, "sdk", SERVERS["sdk"], sdk_server)
        start_server(mesh, "reference", SERVERS["reference"], REFERENCE_SERVER)
        prepare(mesh)
        for part in sys.argv[3:] or parts:
            asyncio.run(parts[part](mesh))
        assert CREDENTIAL not in mesh.logs()


if __name__ == "__main__":
    main()
