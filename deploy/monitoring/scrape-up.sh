#!/usr/bin/env bash
# Prints a Prometheus configuration, with the rules of this directory, for the mesh that `portolan up --data DIR` runs.
# Its central nodes serve metrics only on their admin listeners, so Prometheus uses the operator's certificate.
set -euo pipefail
if [ "$#" -lt 1 ] || [ ! -f "$1/mesh.json" ]; then
    echo "usage: $0 DIR [ALERTMANAGER_HOST:PORT], while \`portolan up --data DIR\` runs" >&2
    exit 2
fi
jq --arg rules "$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)" --arg alertmanager "${2:-}" '
    def nodes($role): [.nodes[] | select(.role == $role)];
    def target($address): {targets: [$address], labels: {region, instance: .name}};
    {
        global: {scrape_interval: "5s", evaluation_interval: "5s"},
        rule_files: ["\($rules)/recording.rules.yml", "\($rules)/alerts.rules.yml"],
        alerting: {alertmanagers: [$alertmanager | select(. != "") | {static_configs: [{targets: [.]}]}]},
        scrape_configs: [
            {job_name: "portolan-edge", static_configs: (nodes("edge") | map(target(.plain | ltrimstr("http://"))))},
            # A certificate has the name of its node, so each central node needs a job of its own.
            (.operator as $operator | [nodes("central"), .admin] | transpose[] as [$node, $admin] | {
                job_name: "portolan-\($node.name)",
                scheme: "https",
                tls_config: {
                    ca_file: "\($operator)/ca.pem",
                    cert_file: "\($operator)/node.pem",
                    key_file: "\($operator)/node.key",
                    server_name: $node.name
                },
                static_configs: [$node | target($admin)]
            })
        ]
    }' "$1/mesh.json"
