"""The rows of the benchmark. Each starts its own mesh, and prints its figures with their targets."""

import itertools
import random
import threading
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from functools import partial

from harness.async_web import run
from harness.checks import Verdicts, wait_for
from harness.cluster import Cluster
from harness.figures import figure
from harness.gateway import REGION
from harness.mesh import Mesh
from harness.web import Json

from .gateways import CLIENT, PRICED, install_smg, one_region, self_hosted, smg, unique
from .replay import Answer, Summary, replay
from .servers import HOSTED, USUAL, Hardware, Server
from .workloads import Passage, Turn, Workload, agents

SIX = (USUAL,) * 6
ROUND_TRIP_S = {"eu": 0.0, "us": 0.090, "ap": 0.223}
"""From `eu`, as `up --wan` emulates them."""
RESOLUTION_S = 0.01
"""Smaller differences in time count as noise, however well the seeds agree."""

Answers = list[Answer | None]
Contender = Callable[[Workload], Answers]
_applying = threading.Lock()


@dataclass
class Bench:
    """The options and the verdicts of a run."""

    portolan: str
    seeds: int
    jobs: int
    at_server: bool
    verdicts: Verdicts
    row: str = ""
    """The name of the running row, which begins the names of its figures."""

    def measure(self, workload: Callable[[int], Workload], contenders: dict[str, Contender]) -> dict[str, Summary]:
        """Replays the workload of each seed through all contenders, side by side."""
        with ThreadPoolExecutor(self.jobs * len(contenders)) as pool:
            runs = [
                {name: pool.submit(contender, workload(seed)) for name, contender in contenders.items()}
                for seed in range(1, self.seeds + 1)
            ]
            try:
                summaries = {name: Summary([one[name].result() for one in runs], self.at_server) for name in contenders}
            finally:
                pool.shutdown(cancel_futures=True)
        for name, summary in summaries.items():
            print(f"     {name:<24}{summary}")
        failed = sum(summary.failed for summary in summaries.values())
        self.verdicts.check("no request fails", failed == 0, failed)
        return summaries

    def compare_cached(self, name: str, ours: Summary, reference: str, theirs: Summary) -> None:
        """Compares two cached shares."""
        ratio = ours.cached.mean / max(theirs.cached.mean, 1e-9)
        figure(f"{self.row}, {name}: cached share, relative to {reference}", ratio, "times", ">=", 0.95)


@contextmanager
def running(hardware: Iterable[Hardware], first_port: int = 0) -> Iterator[list[Server]]:
    """Servers with empty caches, on free ports or on consecutive ones."""
    servers: list[Server] = []
    try:
        servers.extend(Server(one, first_port and first_port + n) for n, one in enumerate(hardware))
        yield servers
    finally:
        for server in servers:
            server.close()


def through(mesh: Mesh, edges: int, model: str, catalog: Json, workload: Workload) -> Answers:
    """Adds a model, and replays the workload through the mesh's first edges."""
    with _applying:
        mesh.publish(catalog)
    return run(replay(workload, mesh.edge_urls()[:edges], model))


def compare(
    bench: Bench, workload: Callable[[int], Workload], hardware: tuple[Hardware, ...] = SIX, p95_ratio: float = 1
) -> None:
    """Round robin, SMG, and Portolan through one edge and through four."""
    python = install_smg()

    def round_robin(work: Workload) -> Answers:
        with running(hardware) as servers:
            return run(replay(work, [server.url for server in servers], "m"))

    def through_smg(work: Workload) -> Answers:
        with running(hardware) as servers, smg(python, servers) as url:
            return run(replay(work, [url], "m"))

    def through_edges(edges: int, work: Workload) -> Answers:
        with running(hardware) as servers:
            name = unique("model")
            return through(mesh, edges, name, {"models": [self_hosted(name, servers)]}, work)

    ours: dict[str, Contender] = {"one edge": partial(through_edges, 1), "four edges": partial(through_edges, 4)}
    with one_region(bench.portolan, more_edges=3) as mesh:
        results = bench.measure(workload, {"round robin": round_robin, "SMG": through_smg, **ours})
    for name in ours:
        own, peer = results[name], results["SMG"]
        bench.compare_cached(name, own, "SMG", peer)
        for label, excess in (("p50", own.p50 - peer.p50), ("p95", own.p95 - peer.p95)):
            tolerance = max(excess.noise, RESOLUTION_S)
            figure(f"{bench.row}, {name}: {label} above SMG's", excess.mean, "s", "<=", tolerance)
        if p95_ratio < 1:
            ratio = own.p95.mean / peer.p95.mean
            figure(f"{bench.row}, {name}: p95, relative to SMG", ratio, "times", "<=", p95_ratio)


def regions(bench: Bench) -> None:
    """Six replicas in one region, and two in each of three. Agents enter in `eu`, or in `eu` and `us` by turns."""

    def spread(over: tuple[str, ...], edges: int, work: Workload) -> Answers:
        with running(SIX) as servers:
            name = unique("model")
            answers = through(mesh, edges, name, {"models": [self_hosted(name, servers, over)]}, work)
        trip = {server.port: ROUND_TRIP_S[region] for server, region in zip(servers, itertools.cycle(over))}
        return [replace(one, server_s=one.server_s + trip[one.server]) if one else None for one in answers]

    everywhere = tuple(ROUND_TRIP_S)
    contenders: dict[str, Contender] = {
        "one region": partial(spread, ("eu",), 1),
        "three regions": partial(spread, everywhere, 1),
        "entering two by turns": partial(spread, everywhere, 2),
    }
    with Cluster(bench.portolan, "--wan", "--regions", ",".join(everywhere)) as mesh:
        mesh.apply(CLIENT)
        results = bench.measure(agents, contenders)
    near, limit = results.pop("one region"), 2 * max(ROUND_TRIP_S.values())
    for name, result in results.items():
        bench.compare_cached(name, result, "one region", near)
        excess = result.p95 - near.p95
        figure(f"{bench.row}, {name}: p95 above one region's", excess.mean, "s", "<=", limit, f"{excess:+.3f}")


def accounts(bench: Bench) -> None:
    """One hosted account, four as a provider's keys, and four as a group's deployments."""

    def hosted(deployments: int, keys: int, edges: int, work: Workload) -> Answers:
        with running([HOSTED]) as [server]:
            names = [unique("hosted") for _ in range(deployments)]
            pools = {name: [{"name": f"k{n}", "credential": f"sk-{name}-{n}"} for n in range(keys)] for name in names}
            catalog: Json = {
                "providers": [{"name": name, "base_url": server.url, "keys": pools[name]} for name in names],
                "models": [{"name": name, "provider": name, "upstream_model": "m", **PRICED} for name in names],
            }
            model = names[0]
            if deployments > 1:
                model = unique("group")
                catalog["groups"] = [{"name": model, "models": names, "strategy": "weighted"}]
            return through(mesh, edges, model, catalog, work)

    contenders: dict[str, Contender] = {"one account": partial(hosted, 1, 1, 1)}
    for label, edges in (("one edge", 1), ("four edges", 4)):
        contenders[f"keys, {label}"] = partial(hosted, 1, 4, edges)
        contenders[f"deployments, {label}"] = partial(hosted, 4, 1, edges)
    with one_region(bench.portolan, more_edges=3) as mesh:
        # Cached input costs a tenth.
        costs = {name: 100 - 0.9 * result.cached.mean for name, result in bench.measure(agents, contenders).items()}
    single = costs.pop("one account")
    for name, cost in costs.items():
        ratio = cost / single
        figure(f"{bench.row}, {name}: cost of input, relative to one account", ratio, "times", "<=", 1.05)


def changes(bench: Bench) -> None:
    """Counts the conversations, of 96, whose next turn goes to another replica after each change."""
    rng, name, count = random.Random(1), unique("model"), 96
    prompts: list[tuple[Passage, ...]] = [(("system", "rules", 500), ("user", f"chat {n}", 2500)) for n in range(count)]

    def next_turns() -> list[int]:
        for n in range(count):
            prompts[n] += (("assistant", unique("answer"), 40), ("user", unique("question"), 200))
        answers = run(replay([[Turn(rng.uniform(0, 10), prompt)] for prompt in prompts], mesh.edge_urls(), name))
        if None in answers:
            bench.verdicts.check("no request fails", False, answers.count(None))
        return [answer.server if answer else 0 for answer in answers]

    def check(change: str, share: float) -> None:
        before, places[:] = places[:], next_turns()
        moved = sum(old != new for old, new in zip(before, places, strict=True)) / count
        figure(f"{change}: conversations that move", 100 * moved, "%", "<=", 100 * share + 5)

    with one_region(bench.portolan) as mesh, running([*SIX, USUAL]) as servers:
        edges = [mesh.add_edge(REGION) for _ in range(2)]
        mesh.publish({"models": [self_hosted(name, servers[:6])]})
        places = next_turns()
        check("no change", 0)
        mesh.add_edge(REGION)
        check("a fourth edge joins", 1 / 4)
        mesh.stop(edges[0])
        check("one of four edges is killed", 1 / 4)
        mesh.publish({"models": [self_hosted(name, servers)]})
        check("a seventh replica joins", 1 / 7)
        servers[0].close()
        check("a replica crashes", places.count(servers[0].port) / count)


def placement(bench: Bench) -> None:
    """Automatic placement with 32 GPUs, under agents of 15 turns that six replicas serve without a wait."""
    name = unique("model")
    with ExitStack() as stack:
        # The driver numbers its ports, so these are below the range from which the kernel assigns any.
        for first_port in range(21_000, 31_000, 100):
            try:
                stack.enter_context(running([USUAL] * 32, first_port))
                break
            except OSError:
                continue
        mesh = stack.enter_context(one_region(bench.portolan))
        starts = mesh.home / "starts"
        placement_table = f"""
            [placement]
            gpu_gb = 80
            first_port = {first_port}
            nodes = [{{ name = "gpus", gpus = 32 }}]
            process.start = ["sh", "-c", 'echo >>"$0"', "{starts}"]
            process.stop = ["true"]"""
        mesh.add_edge(REGION, placement_table)
        serving = {"placement": {"weights_gb": 40, "load_s": 1}}
        mesh.apply({"models": [{"name": name, "preset": "vllm", "serving": serving, **PRICED}]})
        mesh.operate("models", "placement", "auto", "on")
        wait_for("a replica", lambda: mesh.query("regions")["models"][name]["regions"], poll_s=1)
        # One seed follows the other on the same model, which begins with one replica.
        for seed in range(1, bench.seeds + 1):
            summary = Summary([run(replay(agents(seed, turns=15), mesh.edge_urls()[:1], name))], bench.at_server)
            print(f"     {len(starts.read_text())} replicas started      {summary}", flush=True)
        started = len(starts.read_text())
    figure("placement starts enough", started, "replicas", ">=", 3)
    figure("placement starts no more than needed", started, "replicas", "<=", 8)
