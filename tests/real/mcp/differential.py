"""Runs each official client's script directly, at /mcp/SERVER and at /mcp. Only names may differ.

Consecutive requests go to different edges. The arguments after those of acceptance.py choose clients and servers.
"""

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

from acceptance import PACKAGES, PORTOLAN, REFERENCE_SERVER, approve, serve_balancer, start_server, wait_for_gauge

from harness.cluster import Cluster

HERE, NODE = Path(__file__).resolve().parent, PACKAGES.parents[1]
OLD_PYTHON, BRIDGE = NODE.parent / "venv-mcp-old/bin/python", NODE.parent / "venv-mcp-bridge/bin"
TIME_SERVER = [BRIDGE / "mcp-server-time", "--local-timezone", "UTC"]
Commands = dict[str, list[object]]
# The servers listen on ports from 3021, in this order. The last two follow the guide's recipes.
SERVERS: Commands = {
    "reference": REFERENCE_SERVER,
    "node-old": ["node", NODE / "feature-server.mjs", "sdk-old", 3022],
    "node-new": ["node", NODE / "feature-server.mjs", "@modelcontextprotocol/sdk", 3023],
    "python-old": [OLD_PYTHON, HERE / "feature_server.py", 3024],
    "python-new": [sys.executable, HERE / "feature_server.py", 3025],
    "stdio": [BRIDGE / "mcp-proxy", "--port", 3026, "--", *TIME_SERVER],
    "http-sse": [BRIDGE / "mcp-proxy", "--port", 3027, "--", BRIDGE / "mcp-proxy", "http://127.0.0.1:3026/sse"],
}
PORTS = {server: port for port, server in enumerate(SERVERS, 3021)}
CLIENTS: Commands = {
    "typescript-1.10": ["node", NODE / "script.mjs", "sdk-old"],
    "typescript-1.32": ["node", NODE / "script.mjs", "@modelcontextprotocol/sdk"],
    "typescript-2.6": ["node", NODE / "script.mjs", "@modelcontextprotocol/client"],
    "python-1.20": [OLD_PYTHON, HERE / "script.py", "old"],
    "python-2.4-legacy": [sys.executable, HERE / "script.py", "legacy"],
    "python-2.4": [sys.executable, HERE / "script.py", "auto"],
}
PLAN = {
    # Every tool gets all arguments, and ignores those of others.
    "arguments": {
        "a": 1,
        "b": 2,
        "message": "héllo",
        "messageType": "error",
        "location": "Chicago",
        "prompt": "Hi",
        "data": "data:text/plain,a",
        "duration": 0.2,
        "steps": 2,
        "topic": "maps",
        "ambiguous": True,
        "url": "https://page.test/",
        "timezone": "UTC",
        "source_timezone": "UTC",
        "target_timezone": "UTC",
        "time": "12:00",
    },
    "prompt": {"city": "Oslo"},
    # This one logs at random levels.
    "skipped": ["toggle-simulated-logging"],
    "answers": {
        "sampling/createMessage": {"role": "assistant", "model": "m", "content": {"type": "text", "text": "Hello"}},
        "elicitation/create": {"action": "accept", "content": {"name": "Ann", "interpretation": "historical"}},
        "roots/list": {"roots": [{"uri": "file:///project", "name": "project"}]},
    },
}
# Times and random ids differ between any two runs.
VOLATILE = r"\d+:\d\d:\d\d( [AP]M)?|[0-9a-f]{8}(-?[0-9a-f]{4}){4}[0-9a-f]{8}"


def normalize(transcript: object, server: str) -> dict[str, Any]:
    heading = rf"# Tools and prompts whose names start with {server}__\\n\\n"
    names = rf"{heading}|{server}(__|\+|\.[\w-]{{43}}\.)|#mcp-server={server}"
    return dict(json.loads(re.sub(f"{names}|{VOLATILE}", "", json.dumps(transcript))))


def compare(client: str, server: str, transcripts: list[object]) -> bool:
    direct, single, joined = (normalize(one, server) for one in transcripts)
    # The joined endpoint declares the features of any server.
    joined["capabilities"] = direct.get("capabilities")
    problems = [
        f"\n  {endpoint}, {step}:\n    {direct.get(step)!s:.600}\n    {found.get(step)!s:.600}"
        for endpoint, found in (("single", single), ("joined", joined))
        for step in direct | found
        if direct.get(step) != found.get(step) or step == "failed"
    ]
    errors = [step for step, one in direct.items() if isinstance(one, dict) and (one.get("isError") or "error" in one)]
    summary = f"{client} with {server}: {len(direct)} steps, of which these fail directly too: {errors}"
    print("FAIL" if problems else "PASS", summary, *problems[:4], flush=True)
    return not problems


def prepare(mesh: Cluster, servers: list[str]) -> None:
    def allowing(server: str) -> object:
        return {kind: [f"{server}/*"] for kind in ("tools", "prompts", "resources")}

    models, keys = [], []
    for server in servers:
        replicas = [{"name": "one", "region": "eu", "url": f"http://127.0.0.1:{PORTS[server]}/mcp"}]
        # No operator sees the tool that a session gains before a client has done so.
        settings, secret = {"approval": "any" if server.startswith("node") else "pinned"}, f"sk-{server:a<45}"
        models.append({"name": server, "dialect": "mcp", "replicas": replicas, "mcp": settings})
        keys.append({"name": server, "tenant": "agents", "app": "app", "secret": secret, "mcp": allowing(server)})
        serve_balancer(PORTS[server] + 100, mesh.edge_urls(), secret)
    callers = {"tenants": [{"name": "agents", "mcp": allowing("*")}], "apps": [{"tenant": "agents", "name": "app"}]}
    mesh.apply({"models": models, "keys": keys, **callers})
    for server in servers:
        wait_for_gauge(mesh, "server_up", server, 1)
        approve(mesh, server)


def main() -> None:
    clients, servers = ([name for name in names if name in sys.argv[3:]] or list(names) for names in (CLIENTS, SERVERS))
    paths = [[f"{PORTS[one]}/mcp", f"{PORTS[one] + 100}/mcp/{one}", f"{PORTS[one] + 100}/mcp"] for one in servers]
    plan = json.dumps({**PLAN, "urls": [[f"http://127.0.0.1:{path}" for path in three] for three in paths]})
    results = []
    with Cluster(PORTOLAN) as mesh:
        for server in servers:
            start_server(mesh, server, PORTS[server], SERVERS[server])
        prepare(mesh, servers)
        for client in clients:
            output = subprocess.check_output([*map(str, CLIENTS[client]), plan], timeout=600)
            results += [compare(client, *pair) for pair in zip(servers, json.loads(output), strict=True)]
    print(f"{sum(results)} of {len(results)} pairs agree")
    sys.exit(not all(results))


main()
