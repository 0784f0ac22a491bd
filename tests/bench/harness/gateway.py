"""The gateway of the quick start: plain `portolan serve`, with providers' keys in its environment."""

import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from .catalog import BUDGET_USD
from .mesh import Mesh, Node
from .model_server import ModelServer
from .processes import free_port, isolated

REGION = "local"
PROVIDER_KEY = "sk-imitated-provider-key"


class Gateway(Mesh):
    """Offers the known models of OpenAI and Anthropic at their built-in prices, under a budget of $20 a month.

    `provider` imitates both. The gateway's environment has only their keys and addresses, and `variables`.
    If it is `joinable`, `add_edge` makes it a mesh of several edges.
    """

    def __init__(
        self,
        binary: str,
        provider: ModelServer | None = None,
        *,
        joinable: bool = False,
        variables: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(binary)
        self.provider = provider or ModelServer(slots=10_000, context=1_000_000, key=PROVIDER_KEY)
        self.url = f"http://127.0.0.1:{free_port()}"
        self.metrics_url = f"http://127.0.0.1:{free_port()}"
        self.options: list[str] = []
        """Further options of `serve`, from its next start."""
        if joinable:
            self.central_addresses = [f"127.0.0.1:{free_port()}"]
        self._environment = isolated(
            self.home,
            OPENAI_API_KEY=PROVIDER_KEY,
            OPENAI_BASE_URL=f"{self.provider.url}/v1",
            ANTHROPIC_API_KEY=PROVIDER_KEY,
            ANTHROPIC_BASE_URL=self.provider.url,
            PORTOLAN_DATA=str(self.data),
            PORTOLAN_LISTEN=self.url.removeprefix("http://"),
            PORTOLAN_METRICS_LISTEN=self.metrics_url.removeprefix("http://"),
            PORTOLAN_CONSOLE_LISTEN="127.0.0.1:0",
        )
        self._environment.update(variables or {})

    def _start(self) -> None:
        node = Node(
            "serve", "edge", 0, "", str(self.home / "serve.log"), self.url, REGION, metrics_url=self.metrics_url
        )
        self.start(node)
        self.nodes[node.name] = node
        self.key = re.findall(r"Key: (\S+) \(shown", self.logs())[0]
        self.operate("budgets", "edit", "monthly", "--limit", str(BUDGET_USD))
        self.wait_for_configuration()

    def start(self, node: Node, binary: str | None = None, wrapper: Sequence[str] = ()) -> None:
        """Also restarts the node `serve`, and then waits until it is ready."""
        if node.name != "serve":
            super().start(node, binary, wrapper)
            return
        advertise = [f"--advertise={address}" for address in self.central_addresses]
        executable = Path(binary or self.binary).resolve()
        process = self.spawn([*wrapper, executable, "serve", *advertise, *self.options], node.log, self._environment)
        node.pid = process.pid
        node.stopped = False
        process.wait_until(f"`{self.binary} serve`", lambda: "Console: " in process.output())
