"""From the quick start to three regions and through their failures, by the commands of the manual. See regions.sh."""

import contextlib
import re
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path

from internet import CA_PORT, PROVIDER_PORT, RESOLVERS, SERVICES, Internet, dig
from machines import CommandError, Machine, Page
from network import PREFIXES, Host, address_in, start_router
from traffic import API, Call, Traffic, by_name, on_loopback

from harness.catalog import Price
from harness.checks import Verdicts, require, wait_for
from harness.gateway import PROVIDER_KEY
from harness.web import Json, is_ok

PAGES = Path(__file__).resolve().parents[3] / "docs/operate"
MAX_COMMANDS = 8
PRICE = Price(250, 2_000)
"""The list price of gpt-5-mini."""
TOKEN = re.compile(r"portolan serve --join (\S+)")
KEY = re.compile(r"sk-portolan-\w+")
WAIT_S = 180
DNS_FAILOVER_S = 30 + 15
"""For how long clients may be sent to a destroyed machine: the TTL, and the time to notice."""
UNREPORTED_S = 5
"""A destroyed machine may take the receipts of its last seconds with it."""


def eventually(requirement: str, condition: Callable[[], object]) -> None:
    """Waits for a condition that later steps depend on, and prints how long that took."""
    began = time.monotonic()
    wait_for(f"this: {requirement}", condition, WAIT_S, 0.5, (CommandError, OSError))
    print(f"PASS {requirement}: after {time.monotonic() - began:.1f} s", flush=True)


def answer_for(region: str, server: str) -> list[str]:
    """The addresses that a name server gives to the region's client."""
    return dig(server, API, "-b", address_in(region, 100))


class WalkThrough:
    """The steps, in the order of the pages. It begins with the quick start."""

    def __init__(self, machines: list[Machine], internet: Internet) -> None:
        self.verdicts = Verdicts()
        self.page = Page(PAGES / "multi-region.md", self.verdicts)
        self.dns_page = Page(PAGES / "geodns.md", self.verdicts)
        self.internet = internet
        self.machines = {machine.address: machine for machine in machines}
        self.unused = list(machines)
        self.live: dict[str, Machine] = {}
        first = self.new_machine("eu")
        provider = f"https://example.com:{PROVIDER_PORT}/v1"
        printed = first.serve("portolan serve", OPENAI_API_KEY=PROVIDER_KEY, OPENAI_BASE_URL=provider)
        first.environment["KEY"] = KEY.findall(printed)[0]
        self.traffic = Traffic(first.environment["KEY"])

    def grow(self) -> None:
        """Three regions, while a client keeps using the quick start's address."""
        first = self.live["eu"]
        call = self.traffic.send("local", on_loopback(first.host))
        require("the quick start serves a paid request", not call.error, call.error)
        require("the quick start stops", first.process.stop() == 0)
        self.page.run_next(first, "portolan serve --region")
        self.traffic.clients["local"] = on_loopback(first.host)
        tokens = TOKEN.findall(self.page.run_next(first, "portolan regions add"))
        for region, token in zip(("us", "ap"), tokens, strict=True):
            self.page.run_next(self.new_machine(region), "portolan serve --join", token=token)
        self.wait_for_voters(3)

    def enable_dns(self) -> None:
        """One name with a certificate, which clients in all regions use from now on."""
        first = self.live["eu"]
        options = f"--acme-directory https://example.com:{CA_PORT}/dir --acme-ca {self.internet.certificate}"
        printed = self.dns_page.run_next(first, "portolan dns enable", options=options)
        eventually("an order fails before the delegation", lambda: first.query("dns status")["certificate"]["error"])
        glue = self.internet.delegate(printed)
        require("the printed records name every machine", glue == self.live_addresses(), glue)
        eventually(
            "each name server answers with its own region",
            lambda: all(answer_for("eu", server) == [server] for server in self.live_addresses()),
        )
        eventually(
            "every name server knows every region",
            lambda: all(dig(server, f"{region}.{API}") for server in self.live_addresses() for region in PREFIXES),
        )
        for region in PREFIXES:
            self.start_client(region)
        first.environment["CURL_CA_BUNDLE"] = str(self.internet.root)
        self.dns_page.run_next(first, "portolan dns status")
        self.dns_page.run_next(first, "curl")
        typed = self.page.typed + self.dns_page.typed
        self.verdicts.check(f"it takes at most {MAX_COMMANDS} commands, with the checks", typed <= MAX_COMMANDS, typed)
        self.dns_page.run_next(first, "dig")

    def locate_clients(self) -> None:
        """With a database, every name server knows each client's region."""
        self.dns_page.run_next(self.live["eu"], "portolan dns enable")
        self.wait_for_clients()
        self.dns_page.run_next(self.live["eu"], "dig")
        del self.traffic.clients["local"]

    def rehearse_loss(self) -> None:
        """A region is evacuated, stopped and brought back. No request may fail for it."""
        first = self.live["eu"]
        self.page.run_next(first, "portolan regions evacuate")
        evacuated = self.live.pop("us")
        self.wait_for_clients()
        evacuated.process.send_signal(signal.SIGTERM)
        eventually("the evacuated machine stops", lambda: not evacuated.process.is_running())
        self.page.run_next(first, "portolan status")
        self.page.run_next(first, "curl")
        self.check_new_credit(first)
        self.wait_for_clients()
        self.page.run_next(evacuated, "portolan serve")
        self.page.run_next(first, "portolan regions resume")
        self.live["us"] = evacuated
        self.settle(voters=3)

    def replace_first_machine(self) -> None:
        """The machine that created the mesh is lost, with its CA's directory."""
        self.expect_refusal("portolan nodes replace serve --yes", "a live machine is not replaced")
        self.destroy("eu")
        self.wait_for_clients()
        self.expect_refusal("portolan recover --yes", "recovery is refused while a majority lives")
        for machine in self.live.values():
            self.verdicts.check(f"{machine.region} has a console", "#code=" in machine.run("portolan console"))
        (token,) = TOKEN.findall(self.page.run_next(self.live["us"], "portolan nodes replace", options="--yes"))
        self.page.run_next(self.new_machine("eu"), "portolan serve --join", token=token)
        self.settle(voters=3)

    def remove_region(self) -> None:
        """A drain that is taken back, and then a removal."""
        self.page.run_next(self.live["us"], "portolan regions drain")
        drained = self.live.pop("ap")
        self.wait_for_answers()
        self.page.run_next(self.live["us"], "portolan regions resume")
        self.live["ap"] = drained
        self.wait_for_clients()
        self.page.run_next(self.live["us"], "portolan regions remove", options="--yes")
        del self.live["ap"]
        eventually("the removed machine exits", lambda: not drained.process.is_running())
        self.settle(voters=1)

    def lose_only_voter(self) -> None:
        """Of two machines, the one without a vote survives."""
        self.destroy(*self.voters())
        self.wait_for_clients()
        self.page.run_next(self.any_machine(), "portolan recover", options="--yes")
        self.settle(voters=1)

    def lose_two_voters(self) -> None:
        """The recovered mesh grows to three regions again, and only its newest machine survives."""
        missing = [region for region in PREFIXES if region not in self.live]
        for row in self.any_machine().query(f"regions add {' '.join(missing)}"):
            self.new_machine(row["region"]).serve(row["command"])
        self.settle(voters=3)
        lost = [self.live["eu"], self.live["us"]]
        self.destroy("eu", "us")
        survivor = self.live["ap"]
        # The survivor may be the one that is cut off, so until the recovery it only adds itself to the answers.
        eventually(
            "every answer includes the survivor",
            lambda: all(survivor.address in answer_for(region, survivor.address) for region in PREFIXES),
        )
        eventually("it serves without a majority", lambda: len(self.traffic.served_at("ap", lost[1].destroyed_at)) > 30)
        survivor.run("portolan recover --yes")
        for machine in lost:
            machine.known_lost_at = time.time()
        self.settle(voters=1)

    def restart_survivor(self) -> None:
        """A joined and recovered machine starts again without a flag."""
        machine = self.any_machine()
        machine.process.send_signal(signal.SIGTERM)
        eventually("the survivor stops", lambda: not machine.process.is_running())
        machine.serve("portolan serve")
        self.wait_for_answers()
        call = self.traffic.send(machine.region, self.traffic.clients[machine.region])
        self.verdicts.check("it serves HTTPS again after a plain `portolan serve`", not call.error, call.error)

    def check_requests(self) -> None:
        """Judges every request of the run."""
        failed = [call for call in self.traffic.calls if call.error]
        wrong = [call for call in failed if not self.is_near_destruction(call, 0)]
        seen = f"{len(failed)} of {len(self.traffic.calls)} failed" + "".join(f"\n{call}" for call in wrong[:20])
        self.verdicts.check("only requests at a destroyed machine fail", not wrong, seen)

    def check_money(self) -> None:
        """Compares the receipts and the ledger with the provider's own count."""
        machine = self.any_machine()
        answered = [call for call in self.traffic.calls if not call.error]
        eventually("the last receipt arrives", lambda: machine.query(f"receipts {answered[-1].request_id}")["receipts"])
        billed: dict[str, int] = {}
        for receipt in machine.query("usage receipts --limit 1000000")["receipts"]:
            billed[receipt["request"]] = billed.get(receipt["request"], 0) + receipt["cost"]
        work = self.internet.provider.work
        due = [
            call for call in answered if call.request_id in billed or not self.is_near_destruction(call, UNREPORTED_S)
        ]
        wrong = [call for call in due if billed.get(call.request_id) != work[call.tag][-1].cost_at(PRICE)]
        seen = f"{len(answered) - len(due)} of {len(answered)} receipts were lost with their machines"
        seen += "".join(f"\n{billed.get(call.request_id)} for {call}" for call in wrong[:20])
        self.verdicts.check("each answer is billed once, at the provider's count", not wrong, seen)

        rows = machine.query("budgets ledger check")["rows"]
        print("PASS the ledger balances")
        served = sum(one.cost_at(PRICE) for one in self.internet.provider.all_work())
        delivered = sum(work[call.tag][-1].cost_at(PRICE) for call in answered)
        spent = sum(row[part] for row in rows for part in ("receipts", "crash", "settling", "written_off", "overrun"))
        reserved = sum(row["orphaned"] for row in rows)
        seen = f"${served / 1e9:.6f} served, ${spent / 1e9:.6f} spent, ${reserved / 1e9:.6f} reserved"
        self.verdicts.check("no answer's cost can be spent again", spent + reserved >= delivered, seen)
        self.verdicts.check("budgets are charged no more than the provider served", spent <= served)

    def is_near_destruction(self, call: Call, before_s: float) -> bool:
        """Whether the request went to a destroyed machine, from `before_s` earlier until DNS had to avoid it."""
        machine = self.machines.get(call.address)
        if machine is None or call.ended + before_s < machine.destroyed_at:
            return False
        return call.began <= machine.known_lost_at + DNS_FAILOVER_S

    def new_machine(self, region: str) -> Machine:
        """Takes the region's next unused machine."""
        self.live[region] = next(machine for machine in self.unused if machine.region == region)
        self.unused.remove(self.live[region])
        return self.live[region]

    def any_machine(self) -> Machine:
        """The machine that has been in service longest."""
        return next(iter(self.live.values()))

    def live_addresses(self) -> list[str]:
        """The live machines' addresses, sorted."""
        return sorted(machine.address for machine in self.live.values())

    def destroy(self, *regions: str) -> None:
        """Destroys the machines of these regions."""
        print(f"-- {time.strftime('%T')}: destroying {' and '.join(regions)}", flush=True)
        for region in regions:
            self.live.pop(region).destroy()

    def start_client(self, region: str) -> None:
        """Starts the region's client once its resolver has the name."""
        eventually(f"the name resolves in {region}", lambda: dig(RESOLVERS[region], API))
        self.traffic.clients[region] = by_name(region, self.internet.client_tls)

    def expect_refusal(self, command: str, requirement: str) -> None:
        """Requires the exit status of a refusal from a command in `us`."""
        printed = self.live["us"].run(f"{command}; echo status $?")
        require(requirement, printed.endswith("status 5\n"), printed)

    def voters(self) -> list[str]:
        """The region of each voter."""
        return [member["region"] for member in self.any_machine().query("status")["members"] if member["voter"]]

    def wait_for_voters(self, count: int) -> None:
        """Waits until the members are the live machines, and so many of them vote."""

        def is_reached() -> bool:
            regions = sorted(member["region"] for member in self.any_machine().query("status")["members"])
            return regions == sorted(self.live) and len(self.voters()) == count

        eventually(f"{count} of {len(self.live)} members vote", is_reached)

    def nearest(self, region: str) -> list[str]:
        """The addresses to which the region's clients may be sent."""
        return [self.live[region].address] if region in self.live else self.live_addresses()

    def wait_for_answers(self) -> None:
        """Waits until every name server sends each region's clients to their own machine, or else to a live one."""

        def is_right(server: str, region: str) -> bool:
            answer = answer_for(region, server)
            return bool(answer) and set(answer) <= set(self.nearest(region))

        eventually(
            f"the name servers answer with {', '.join(self.live)}",
            lambda: all(is_right(server, region) for server in self.live_addresses() for region in PREFIXES),
        )

    def wait_for_clients(self) -> None:
        """Waits for the answers, and for ten more successes of each client at its nearest machine."""
        self.wait_for_answers()
        since = time.time()

        def is_served(region: str) -> bool:
            return sum(address in self.nearest(region) for address in self.traffic.served_at(region, since)) >= 10

        eventually("all clients are served there", lambda: all(map(is_served, PREFIXES)))

    def check_new_credit(self, machine: Machine) -> None:
        """Edges serve from the credit that they hold, so only a new budget shows that central grants more."""
        key = KEY.findall(machine.run(f"portolan tenants create team-{len(self.traffic.calls)} --budget 5"))[0]
        with machine.host.entered():
            eventually("a new tenant's key works", lambda: is_ok("http://127.0.0.1:8080/v1/models", key))
        call = self.traffic.send("new team", on_loopback(machine.host), key)
        self.verdicts.check("its budget pays for a request", not call.error, call.error)

    def settle(self, voters: int) -> None:
        """After a change of machines, updates the registrar as the page says, and checks that the mesh is sound."""
        machine = self.any_machine()
        self.wait_for_voters(voters)
        self.wait_for_answers()
        glue = self.internet.delegate(machine.run("portolan dns status"))
        self.verdicts.check("the printed records name the live machines", glue == self.live_addresses(), glue)
        self.wait_for_clients()
        self.check_new_credit(machine)
        eventually("every node is back", lambda: is_whole(machine.query("status")))
        eventually("`doctor` finds no problem", lambda: machine.run("portolan doctor"))


def is_whole(status: Json) -> bool:
    """Whether every node is connected. A problem opens only after a node has had time to restart."""
    edges = [edge for edge in status["edges"] if not edge["left"] and not edge["expired"]]
    return all(member["reachable"] for member in status["members"]) and all(edge["attached_to"] for edge in edges)


def main() -> None:
    """Works in the current directory, with `portolan` on the path."""
    (pebble,) = sys.argv[1:]
    outside = Host(SERVICES, *RESOLVERS.values(), *(address_in(region, 100) for region in PREFIXES))
    hosts = [Host(address_in(region, number)) for region in PREFIXES for number in (1, 2, 3)]
    start_router([outside, *hosts])
    with outside.entered(), contextlib.ExitStack() as stack:
        internet = Internet(Path("internet").resolve(), pebble, stack)
        walk = WalkThrough([Machine(host, stack, SSL_CERT_FILE=str(internet.certificate)) for host in hosts], internet)
        try:
            walk.grow()
            walk.enable_dns()
            walk.locate_clients()
            walk.rehearse_loss()
            walk.replace_first_machine()
            walk.remove_region()
            walk.lose_only_voter()
            walk.lose_two_voters()
        finally:
            walk.traffic.stop()
            walk.check_requests()
        walk.restart_survivor()
        walk.check_money()
        remaining = walk.page.remaining + walk.dns_page.remaining
        require("every command of the pages was run", not remaining, remaining)
        walk.verdicts.finish()


if __name__ == "__main__":
    main()
