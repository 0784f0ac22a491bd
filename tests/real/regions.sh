#!/usr/bin/env bash
# Runs docs/operate/multi-region.md and geodns.md on machines that are network namespaces, with delay between regions, Unbound, dig and Pebble.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
# shellcheck source=tests/real/peers/pebble.sh
source "$PEERS/pebble.sh"
find_portolan
from_apt dig dnsutils
from_apt unbound unbound
install_pebble
enter_namespaces "$@"
enter_work_directory

# Every program asks the test's own resolver in `eu`.
echo "nameserver 192.0.2.53" >resolv.conf
echo "hosts: files dns" >nsswitch.conf
for file in resolv.conf nsswitch.conf; do mount --bind "$file" "/etc/$file"; done
# Nodes that are starved of CPU miss their heartbeats.
REAL_NICE=0 isolated python3 -u "$repository/tests/real/regions/walk_through.py" "$pebble"
