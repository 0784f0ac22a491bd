#!/usr/bin/env bash
# Checks a metrics page with Prometheus's linter, promtool.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/lib.sh"

from_apt promtool prometheus
case ${1:-} in
install) ;;
check-metrics) curl -fsS "$2" | isolated promtool check metrics ;;
*) die "usage: $0 install | check-metrics URL" ;;
esac
