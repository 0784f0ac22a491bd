#!/usr/bin/env bash
# The files of deploy/monitoring in a real Prometheus and Alertmanager. With `rules`, only their static checks and the
# rules' unit tests, which need no mesh.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
# shellcheck source=tests/real/peers/lib.sh
source tests/real/peers/lib.sh
from_apt promtool prometheus
from_apt prometheus-alertmanager prometheus-alertmanager
from_apt jq jq

isolated promtool check config deploy/monitoring/prometheus.yml
isolated promtool test rules deploy/monitoring/rules.test.yml
isolated amtool check-config deploy/monitoring/alertmanager.yml
[ "${1:-}" != rules ] || exit 0

[ -n "${PORTOLAN:-}" ] || cargo build -p portolan --locked --quiet
PYTHONPATH=tests/bench PYTHONDONTWRITEBYTECODE=1 python3 tests/real/monitoring.py "${PORTOLAN:-${CARGO_TARGET_DIR:-target}/debug/portolan}"
