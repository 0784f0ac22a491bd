#!/usr/bin/env bash
# Every type of event from a real mesh, verified by the library of Standard Webhooks, across an outage and a killed leader.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
find_portolan
cd "$repository"
venv webhooks standardwebhooks==1.1.0
isolated "$REAL_HOME/venv-webhooks/bin/python" tests/real/events/webhooks.py "$PORTOLAN"
