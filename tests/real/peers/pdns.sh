#!/usr/bin/env bash
# PowerDNS with its GeoIP backend, serving conf/pdns-zones.yaml. PDNS_MMDB names MaxMind's GeoLite2-City-Test.mmdb.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/lib.sh"

port=${PDNS_PORT:-18153}
data=$REAL_HOME/data-pdns

install_server() {
    from_apt pdns_server pdns-server pdns-backend-geoip
    from_apt dig dnsutils
    from_apt kdig knot-dnsutils
}
start_server() {
    mkdir -p "$data"
    # The empty security-poll-suffix turns off the online check for security updates.
    cat >"$data/pdns.conf" <<CONF
launch=geoip
geoip-database-files=mmdb:$(realpath "${PDNS_MMDB:?}")
geoip-zones-file=$PEERS/conf/pdns-zones.yaml
edns-subnet-processing=yes
local-address=127.0.0.1
local-port=$port
socket-dir=$data
security-poll-suffix=
webserver=no
setuid=
setgid=
cache-ttl=0
query-cache-ttl=0
negquery-cache-ttl=0
CONF
    launch pdns "$port" pdns_server --config-dir="$data" --guardian=no --daemon=no --disable-syslog
}
is_ready() { [[ $(dig @127.0.0.1 -p "$port" +time=1 +tries=1 mesh.test SOA) == *NOERROR* ]]; }
main pdns "$@"
