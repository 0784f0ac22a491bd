#!/usr/bin/env bash
# An edge as a name server: asked by dig and kdig, beside PowerDNS, on MaxMind's own sound and broken test databases; and
# its choice of region on measured round trips. REAL_DATA names the folder of public data sets that README.md describes.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
datasets=$(realpath -m "${REAL_DATA:-datasets}")
kit=$PWD/tests/real/peers mmdb=$datasets/mmdb-test trips=$datasets/cloud-rtt-skyplane-2022
if [ ! -d "$mmdb" ]; then
    echo "SKIPPED real GeoDNS: $mmdb is missing; tests/real/README.md says where to get it, and REAL_DATA names its parent folder"
    exit 0
fi
[ -n "${PORTOLAN:-}" ] || cargo build -p portolan --locked --quiet
portolan=${PORTOLAN:-$PWD/${CARGO_TARGET_DIR:-target}/debug/portolan}
data=$(mktemp -d)
started=()
failed=0
stop() {
    local code=$?
    for pid in "${started[@]}"; do kill -TERM "$pid" 2>/dev/null && wait "$pid" || true; done
    "$kit/pdns.sh" stop >/dev/null 2>&1 || true
    if [ "$code" = 0 ]; then rm -rf "$data"; else echo "logs are kept in $data"; fi
}
trap stop EXIT

same() { # label, what is, what should be
    if [ -n "$2" ] && [ "$2" = "$3" ]; then echo "PASS $1"; else
        echo "FAIL $1: '$2' and not '$3'"
        failed=1
    fi
}
await() {
    local end=$((SECONDS + 30))
    until "$@"; do
        [ "$SECONDS" -lt "$end" ] || { echo "FAIL never came: $*" && exit 1; }
        sleep 0.05
    done
}
edge() { jq -r ".nodes[] | select(.name == \"edge-$1\") | .$2" "$data/mesh/mesh.json"; }
logged() { [ "$(grep -c "$2" "$data/edge.log")" -ge "$1" ]; }
put() { cp "${2:-$mmdb}/$1.mmdb" "$data/next" && mv -f "$data/next" "$data/places.mmdb"; }
short() { dig @127.0.0.1 -p "$port" +short "$@"; }
sweden=+subnet=89.160.20.112/28
swedes_get() { [ "$(short gateway.mesh.test $sweden)" = "$1" ]; }
all_up() { [ "$(curl -sS "$(edge eu plain)/metrics" | grep -c '^portolan_dns_edge_up.* 1$')" = 3 ]; }

echo "-- an edge as a name server"
"$kit/pdns.sh" install
"$portolan" up --port 0 --data "$data/mesh" >"$data/up.log" 2>&1 &
started=($!)
await grep -qs Ctrl-C "$data/up.log"
kill -TERM "$(edge eu pid)"
await grep -q "edge-eu died" "$data/up.log"
put GeoLite2-City-Test
# The zone of the kit's PowerDNS, with edges in the United States, Sweden and Britain.
cat "$(edge eu config)" - >"$data/edge.toml" <<TOML
[geo]
databases = ["$data/places.mmdb", "$mmdb/GeoLite2-ASN-Test.mmdb"]
[dns]
listen = ["127.0.0.1:0"]
zone = "mesh.test"
name_servers = ["ns.mesh.test"]
serial = 2026010101
regions = [
    { name = "us", at = [39, -77], edges = [{ name = "edge-us", addresses = ["127.0.0.10"] }] },
    { name = "ap", at = [59, 18], edges = [{ name = "edge-ap", addresses = ["127.0.0.11"] }] },
    { name = "eu", at = [51, 0], edges = [{ name = "edge-eu", addresses = ["127.0.0.12"] }] },
]
names = [{ name = "gateway.mesh.test", second = "never" }, { name = "se.geo.mesh.test", port = 8443, second = "always" }]
records = [
    { name = "ns.mesh.test", addresses = ["127.0.0.1"] },
    { name = "mesh.test", addresses = ["2001:db8::1"], txt = ["a b"], caa = ["issue ca.test"] },
]
TOML
touch "$data/edge.log"
"$portolan" edge --config "$data/edge.toml" >>"$data/edge.log" 2>&1 &
started=($! "${started[@]}")
await logged 1 "answers DNS queries"
port=$(sed -n '/answers DNS queries/s/.*127\.0\.0\.1:\([0-9]*\).*/\1/p' "$data/edge.log")
await all_up
DNS_PORT=$port DNS_MISSING=nothere.mesh.test bash "$kit/clients/smoke.sh" dns || failed=1
same "HTTPS by dig" "$(short se.geo.mesh.test HTTPS $sweden)" '1 . alpn="h3,h2" port=8443 ipv4hint=127.0.0.11,127.0.0.12'
same "AAAA, TXT, CAA and ANY by kdig" "$(for type in AAAA TXT CAA ANY; do kdig @127.0.0.1 -p "$port" +short mesh.test $type; done | xargs echo)" \
    "2001:db8::1 a b 0 issue ca.test RFC8482 "
# Not compared below: PowerDNS calls this answer authoritative, against RFC 8906, 8.2.2.
same "an unknown version of EDNS" "$(dig @127.0.0.1 -p "$port" mesh.test SOA +edns=1 +noednsnegotiation | grep -o BADVERS)" BADVERS

echo "-- beside PowerDNS"
PDNS_MMDB=$mmdb/GeoLite2-City-Test.mmdb "$kit/pdns.sh" start
# All of an answer but what a server chooses: lifetimes, timers, additional records, and the length of a scope above 0.
told() {
    dig @127.0.0.1 -p "$@" +noall +comments +question +answer +authority +nottlid |
        sed -E 's/, id: .*//; s/, ADDITIONAL.*//; s/(2026010101) .*/\1/; s|(SUBNET: .*/.*/)[1-9][0-9]*$|\1n|'
}
while read -ra question; do
    same "as PowerDNS: ${question[*]}" "$(told "$port" "${question[@]}")" "$(told "${PDNS_PORT:-18153}" "${question[@]}")"
done <<QUESTIONS
gateway.mesh.test A
gateway.mesh.test A $sweden
gateway.mesh.test A $sweden +tcp
gateway.mesh.test A +subnet=81.2.69.160/27
gateway.mesh.test A +subnet=2.125.160.216/29
gateway.mesh.test A +subnet=216.160.83.56/29
gateway.mesh.test A +subnet=198.51.100.0/24
gateway.mesh.test A +subnet=2a02:d040::/56
gateway.mesh.test A +noedns
gateway.mesh.test A +dnssec +norecurse
gateway.mesh.test A +ednsopt=100:00
GateWay.Mesh.TEST A
gateway.mesh.test AAAA
gateway.mesh.test MX
geo.mesh.test A
mesh.test SOA
mesh.test NS
ns.mesh.test A $sweden
nothere.mesh.test A $sweden
elsewhere.test A
QUESTIONS

echo "-- databases replaced while it answers"
refused=0
head -c 4000 "$mmdb/GeoLite2-Country-Test.mmdb" >"$data/truncated.mmdb"
for broken in GeoIP2-City-Test-Broken-Double-Format MaxMind-DB-test-broken-search-tree-24 truncated; do
    if [ $broken = truncated ]; then put $broken "$data"; else put $broken; fi
    await logged $((refused += 1)) "failed to reload the GeoIP data"
    await swedes_get 127.0.0.11
    echo "PASS refused: $broken"
done
put GeoLite2-Country-Test
await logged 1 "reloaded the GeoIP data"
await swedes_get 127.0.0.11
echo "PASS taken: a database of countries"

"$portolan" regions evacuate ap --mesh "$data/mesh" >/dev/null
ruled=$(date +%s%3N)
await swedes_get 127.0.0.12
echo "PASS a region that central rules out left the answers after $(($(date +%s%3N) - ruled)) ms"
"$portolan" regions resume ap --mesh "$data/mesh" >/dev/null
await swedes_get 127.0.0.11

kill -KILL "$(edge ap pid)"
killed=$(date +%s%3N)
await swedes_get 127.0.0.12
echo "PASS a killed edge left the answers after $(($(date +%s%3N) - killed)) ms"

echo "-- held-out round trips"
if [ ! -d "$trips" ]; then
    echo "SKIPPED held-out round trips: $trips is missing; tests/real/README.md says where to get it"
    exit "$failed"
fi
# `cargo test` has built it.
held_out=("$(dirname "$portolan")/examples/held_out")
[ -x "${held_out[0]}" ] || held_out=(cargo run -p zone --example held_out --locked --quiet)
{
    tail -n +2 "$trips/region_coords.csv"
    awk -F, '$2 == "PREMIUM" && $4 == "PREMIUM" { print $1 "," $3 "," $6 }' "$trips/rtt.csv"
} | "${held_out[@]}" | tee "$data/held-out"
same "within 10 ms of the best for 95 % of held-out pairs" "$(awk 'NR > 1 && $2 >= 95' "$data/held-out" | wc -l)" 4
exit "$failed"
