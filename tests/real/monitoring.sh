#!/usr/bin/env bash
# The files of deploy/monitoring in a real Prometheus and Alertmanager. With `rules`, only their static checks and the
# rules' unit tests, which need no mesh.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
cd "$repository"
from_apt promtool prometheus
from_apt prometheus-alertmanager prometheus-alertmanager
from_apt jq jq

isolated promtool check config deploy/monitoring/prometheus.yml
isolated promtool test rules deploy/monitoring/rules.test.yml
isolated amtool check-config deploy/monitoring/alertmanager.yml
[ "${1:-}" != rules ] || exit 0

find_portolan
PYTHONDONTWRITEBYTECODE=1 python3 tests/real/monitoring.py "$PORTOLAN"
