"""The mesh of `portolan up`: three central nodes, and an edge in each region.

It has the settings and the catalog of the demo.
"""

import json
import tomllib
from pathlib import Path

from .mesh import Mesh, Node


class Cluster(Mesh):
    """Runs on free ports. `options` are those of `up`."""

    def __init__(self, binary: str, *options: str) -> None:
        super().__init__(binary)
        self._options = options

    def _start(self) -> None:
        up = self.spawn([self.binary, "up", "--port", "0", "--data", self.data, *self._options], "up.log")
        up.wait_until(f"`{self.binary} up`", lambda: "Ctrl-C stops" in up.output())
        facts = json.loads((self.data / "mesh.json").read_text())
        self.key = facts["key"]
        for node in facts["nodes"]:
            fields = {name: node[name] for name in ("name", "role", "pid", "config", "log", "region")}
            self.nodes[node["name"]] = Node(**fields, url=node.get("plain"))
        self.central_addresses = tomllib.loads(Path(self.edges()[0].config).read_text())["central"]
