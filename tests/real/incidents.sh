#!/usr/bin/env bash
# Causes each incident of tests/real/incidents/table.py, and checks what every surface says about it.
#   tests/real/incidents.sh [--jobs N] [ROW | GROUP | healthy]...    without a name, every incident; --help lists the names
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
# shellcheck source=tests/real/peers/pebble.sh
source "$PEERS/pebble.sh"
find_portolan
from_apt dig dnsutils
from_apt unbound unbound
from_apt nft nftables
from_apt faketime faketime
install_pebble
if [ -z "${IN_NAMESPACES:-}" ]; then
    "$PEERS/clickhouse18.sh" install
    PYTHONPATH=$repository/tests/bench python3 -B -c 'from harness import seaweedfs; seaweedfs.install()'
fi
enter_namespaces "$@"
enter_work_directory
cc -shared -fPIC -o faults.so "$repository/tests/real/incidents/faults.c"

# Nodes that are starved of CPU miss their heartbeats.
REAL_NICE=0 isolated REAL_HOME="$REAL_HOME" PEBBLE="$pebble" python3 -u "$repository/tests/real/incidents/run.py" "$@"
