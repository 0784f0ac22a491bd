#!/usr/bin/env bash
# Runs the demo of docs/operate/placement.md. The page has fixed ports, so it gets a network namespace.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
find_portolan
from_apt jq jq
enter_namespaces "$@"
enter_work_directory

# The PID namespace ends the placed servers and the frozen nodes, also after a failure.
REAL_NICE=0 isolated unshare --pid --kill-child --mount-proc python3 -u "$repository/tests/real/regions/placement_page.py"
