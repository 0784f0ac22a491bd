#!/usr/bin/env bash
# Receipts by cursor and to librdkafka's mock cluster, across an outage and a killed leader. No real broker is involved.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
[ -n "${PORTOLAN:-}" ] || cargo build -p portolan --locked --quiet
portolan=${PORTOLAN:-$PWD/${CARGO_TARGET_DIR:-target}/debug/portolan}
# shellcheck source=tests/real/peers/lib.sh
. tests/real/peers/lib.sh
venv receipt-export confluent-kafka==2.16.1 scramp==1.5.0
isolated "$REAL_HOME/venv-receipt-export/bin/python" tests/real/events/receipt_export.py "$portolan"
