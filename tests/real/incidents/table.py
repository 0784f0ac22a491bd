"""Every incident, with the problems that it must cause."""

from collections.abc import Callable
from dataclasses import dataclass

import faults
from deployment import HOSTED, OWN, Deployment
from network import address_in


@dataclass(frozen=True)
class Incident:
    """`problems` has each expected kind, in order, with a pattern for its cause, effect and evidence."""

    fault: Callable[[Deployment], faults.Steps]
    problems: dict[str, str]
    regions: int = 3


def drop_udp_from(region: str) -> str:
    return f"ip saddr {address_in(region, 1)} meta l4proto udp drop"


def revoked_key(mesh: Deployment) -> faults.Steps:
    return faults.provider_error(mesh, 401, "invalid_api_key", "Incorrect API key provided.")


def dead_server(mesh: Deployment) -> faults.Steps:
    return faults.firewall(mesh, us="tcp dport 8000 reject with tcp reset")


GROUPS = {
    "providers": {
        "revoked-key": Incident(revoked_key, {"key_suspended": "openai rejects"}),
        "no-credit": Incident(
            lambda mesh: faults.provider_error(mesh, 429, "insufficient_quota", "You exceeded your current quota."),
            {"key_suspended": "credit"},
            regions=1,
        ),
        "only-429": Incident(
            lambda mesh: faults.provider_error(mesh, 429, "rate_limit_exceeded", "Rate limit reached."),
            {"provider_failing": "openai.*(429|rate.limit)"},
            regions=1,
        ),
        "only-500": Incident(
            lambda mesh: faults.provider_error(mesh, 500, "server_error", "The server had an error."),
            {"provider_failing": "openai.*The server had an error"},
        ),
        "hung-provider": Incident(
            lambda mesh: faults.delays(mesh.provider, 3600), {"provider_failing": "openai"}, regions=1
        ),
        "failover": Incident(faults.hidden_by_failover, {"provider_failing": "gpt-4o.*failover hides"}, regions=1),
        "retired-name": Incident(faults.retired_wildcard_name, {"model_retired": "gpt-4o fail"}, regions=1),
        "retired-model": Incident(
            lambda mesh: faults.lacks_model(mesh.provider, HOSTED), {"model_retired": HOSTED}, regions=1
        ),
    },
    "servers": {
        "dead-server": Incident(dead_server, {"replica": "us-gpu"}),
        "hung-server": Incident(lambda mesh: faults.delays(mesh.servers["us"], 3600), {"replica": "us-gpu"}),
        "slow-server": Incident(lambda mesh: faults.delays(mesh.servers["us"], 4), {"model_slow": r"\bus\b"}),
        "overloaded-server": Incident(faults.overloaded_server, {"model_overloaded": OWN}, regions=1),
        "wrong-model-name": Incident(
            lambda mesh: faults.lacks_model(mesh.servers["eu"], OWN), {"replica": "eu-gpu"}, regions=1
        ),
        "no-room": Incident(
            lambda mesh: faults.placed_model(mesh, weights_gb=400, starts=True), {"placement": "room|GPU"}, regions=1
        ),
        "cannot-start": Incident(
            lambda mesh: faults.placed_model(mesh, weights_gb=17, starts=False), {"placement": "start"}, regions=1
        ),
    },
    "mesh": {
        "lost-region": Incident(lambda mesh: faults.lost_machines(mesh, "us"), {"region_down": r"\bus\b"}),
        "lost-majority": Incident(lambda mesh: faults.lost_machines(mesh, "us", "ap"), {"no_majority": "majority"}),
        "udp-one-way": Incident(lambda mesh: faults.firewall(mesh, us=drop_udp_from("eu")), {"link_cut": r"\bus\b"}),
        "udp-both-ways": Incident(
            lambda mesh: faults.firewall(mesh, us=drop_udp_from("eu"), eu=drop_udp_from("us")), {"link_cut": r"\bus\b"}
        ),
        "full-disk": Incident(faults.full_disk, {"storage": "us-1.*(full|space)"}),
        "hung-disk": Incident(lambda mesh: faults.preloaded(mesh, "hung-disk"), {"storage": "us-1"}),
        "wrong-clock": Incident(lambda mesh: faults.preloaded(mesh, "wrong-clock"), {"clock": "us-1"}),
        "expiring-certificate": Incident(faults.expiring_certificate, {"certificate": "expires"}),
        "missing-from-dns": Incident(faults.missing_from_dns, {"dns": r"\bap\b"}),
    },
    "money": {
        "runaway-key": Incident(
            faults.runaway_key, {"spend_surge": r"agent.*\$[\d.]+ a minute.*monthly runs out in \d+ min"}
        ),
        "unpriced": Incident(faults.unpriced_model, {"unpriced": "gpt-99"}, regions=1),
        "spend-in-clickhouse": Incident(
            faults.spend_in_clickhouse, {"spend_surge": "agent", "unpriced": "gpt-99"}, regions=1
        ),
        "bucket": Incident(faults.unreachable_bucket, {"bucket": "bucket"}, regions=1),
        "clickhouse": Incident(faults.unreachable_clickhouse, {"usage_not_published": "ClickHouse"}, regions=1),
        "bad-change": Incident(faults.bad_change, {"config_change": HOSTED}, regions=1),
        "removed-model": Incident(faults.removed_model, {"config_change": OWN}, regions=1),
        "two-at-once": Incident(
            lambda mesh: faults.together(revoked_key(mesh), dead_server(mesh)),
            {"key_suspended": "openai", "replica": "us-gpu"},
        ),
    },
}
INCIDENTS = {name: incident for group in GROUPS.values() for name, incident in group.items()}
