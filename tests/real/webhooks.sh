#!/usr/bin/env bash
# Every type of event from a real mesh, verified by the library of Standard Webhooks, across an outage and a killed leader.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
[ -n "${PORTOLAN:-}" ] || cargo build -p portolan --locked --quiet
portolan=${PORTOLAN:-$PWD/${CARGO_TARGET_DIR:-target}/debug/portolan}
# shellcheck source=tests/real/peers/lib.sh
. tests/real/peers/lib.sh
venv webhooks standardwebhooks==1.1.0
isolated "$REAL_HOME/venv-webhooks/bin/python" tests/real/events/webhooks.py "$portolan"
