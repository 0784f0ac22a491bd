#!/usr/bin/env bash
# Receipts by cursor and to librdkafka's mock cluster, across an outage and a killed leader. No real broker is involved.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
find_portolan
cd "$repository"
venv receipt-export confluent-kafka==2.16.1 scramp==1.5.0
isolated "$REAL_HOME/venv-receipt-export/bin/python" tests/real/events/receipt_export.py "$PORTOLAN"
