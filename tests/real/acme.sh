#!/usr/bin/env bash
# Listener certificates from Pebble, the test CA of Let's Encrypt, which validates them at our own name server: DNS-01 with a
# wildcard, HTTP-01, an external account, a leader killed in mid-order, a renewal, a failed one, and a restart without central.
# shellcheck disable=SC2329 # `await` calls functions by name.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
# shellcheck source=tests/real/peers/pebble.sh
source "$PEERS/pebble.sh"
find_portolan

# Central nodes c1 to c3 use ports 1816N (mesh), 1817N (admin) and 1818N (metrics).
ca=18140 ca_admin=18141 http=18142 dns=18143 api=18144 web=18145 metrics=18146

start() { spawn "$2" portolan "$1" --config "$2.toml"; } # role, node
get() { isolated curl -fsS --max-time 5 --cacert root.pem --resolve "$1:$2:127.0.0.1" "https://$1:$2/healthz"; }
serial() { isolated openssl s_client -connect "127.0.0.1:$1" </dev/null 2>/dev/null | isolated openssl x509 -noout -serial | sed 's/.*=0*//'; }
serial_is_not() { local now && now=$(serial "$1") && [ "$now" != "$2" ]; }
serial_over_quic() {
    isolated "$REAL_HOME/venv-quic/bin/python" - "$1" <<'PYTHON'
import asyncio, sys
from aioquic.asyncio import connect
from aioquic.quic.configuration import QuicConfiguration

async def main() -> None:
    config = QuicConfiguration(alpn_protocols=["h3"], server_name="api.mesh.test", cafile="root.pem")
    async with connect("127.0.0.1", int(sys.argv[1]), configuration=config) as client:
        print(f"{client._quic.tls._peer_certificate.serial_number:X}")

asyncio.run(main())
PYTHON
}
challenges() { isolated dig @127.0.0.1 -p "$dns" +short _acme-challenge.mesh.test TXT | wc -l; }
challenges_are() { [ "$(challenges)" = "$1" ]; }
status() { portolan status --admin "127.0.0.1:1817$survivor" --credentials operator "$@"; }
has_failed() { status --json | jq -e ".certificates[] | select(.name == \"$1\") | .failures > 0"; }
metric() { isolated curl -fsS "http://127.0.0.1:$1/metrics" | awk -v name="$2" '$1 == name { print $2 }'; }

from_apt dig dnsutils
CONSTRAINTS=clients venv quic aioquic
install_pebble

enter_work_directory
at_exit stop_server pebble
{
    portolan nodes pki init --mesh test
    portolan nodes pki seal-key --out seal.keys
    portolan nodes pki listener --name 127.0.0.1 --out pebble
    portolan nodes pki issue --role operator --region eu --node operator --out operator
    for node in c1 c2 c3; do portolan nodes pki issue --role central --region eu --node $node --out $node; done
    for node in api web plain; do portolan nodes pki issue --role edge --region eu --node $node --out $node; done
} >pki.log
openssl rand 48 | basenc --base64url >external.key
write_places

cat >pebble.json <<JSON
{"pebble": {
    "listenAddress": "127.0.0.1:$ca", "managementListenAddress": "127.0.0.1:$ca_admin", "httpPort": $http, "tlsPort": $web,
    "certificate": "$work/pebble/listener.pem", "privateKey": "$work/pebble/listener.key", "certificateValidityPeriod": 60,
    "externalAccountBindingRequired": true, "externalAccountMACKeys": {"ours": "$(cat external.key)"}
}}
JSON
for n in 1 2 3; do
    cat >"c$n.toml" <<TOML
data = "data/c$n"
id = $n
seal_keys = "seal.keys"
mesh = { listen = "127.0.0.1:1816$n", credentials = "c$n" }
admin = { listen = "127.0.0.1:1817$n" }
metrics = { listen = "127.0.0.1:1818$n" }
members = [$(for m in 1 2 3; do printf '{ id = %s, name = "c%s", region = "eu", mesh = "127.0.0.1:1816%s" },' $m $m $m; done)]
[acme]
directory = "https://127.0.0.1:$ca/dir"
authorities = "pki/listeners-ca.pem"
accept_terms = true
contact = "ops@mesh.test"
external_account = { key_id = "ours", key_file = "external.key" }
certificates = [
    { name = "api", domains = ["mesh.test", "*.mesh.test"] },
    { name = "web", domains = ["web.mesh.test"], challenge = "http-01" },
]
TOML
done
edge() { # node; the rest of its configuration is the standard input
    cat >"$1.toml" <<TOML
data = "data/$1"
central = ["127.0.0.1:18161", "127.0.0.1:18162", "127.0.0.1:18163"]
mesh = { listen = "127.0.0.1:0", credentials = "$1" }
$(cat)
TOML
}
edge api <<TOML
ingress = [{ listen = "127.0.0.1:$api", tls = { acme = "api" } }, { listen = "127.0.0.1:$metrics", metrics = true }]
geo = { databases = ["places.mmdb"] }
[dns]
listen = ["127.0.0.1:$dns"]
zone = "mesh.test"
name_servers = ["ns.mesh.test"]
regions = [{ name = "eu", at = [59, 18], edges = [{ name = "web", addresses = ["127.0.0.1"] }] }]
names = [{ name = "web.mesh.test" }]
records = [{ name = "ns.mesh.test", addresses = ["127.0.0.1"] }]
TOML
edge web <<TOML
ingress = [{ listen = "127.0.0.1:$web", tls = { acme = "web" } }, { listen = "127.0.0.1:$http", challenges_only = true }]
TOML
# The leader gives an edge without a subscription 5 s before each validation, which is when the leader is killed.
edge plain <<<'ingress = [{ listen = "127.0.0.1:0" }]'

is_ready() { http_ok --cacert pki/listeners-ca.pem "https://127.0.0.1:$ca/dir"; }
start_pebble() {
    launch pebble "$ca" PEBBLE_VA_NOSLEEP=1 PEBBLE_AUTHZREUSE=0 "$pebble" -config pebble.json -dnsserver "127.0.0.1:$dns" -strict
    isolated curl -fsS --cacert pki/listeners-ca.pem -o root.pem "https://127.0.0.1:$ca_admin/roots/0"
}
start_pebble
for node in c1 c2 c3; do start central $node; done
start edge plain
await grep -q "attached to central" plain.log
for node in api web; do start edge $node; done

echo "-- a leader that is killed in mid-order"
await challenges_are 2
await grep -q "published the ACME challenges" c{1,2,3}.log
leader=$(grep -l "published the ACME challenges" c?.log | head -1)
crash "${leader%.log}"
survivor=$([ "$leader" = c1.log ] && echo 2 || echo 1)
await get api.mesh.test "$api"
await get web.mesh.test "$web"
first=$(serial "$api")
check "DNS-01: the wildcard and the apex" equals "$(get any.mesh.test "$api") $(get mesh.test "$api")" "alive alive"
check "HTTP-01" equals "$(get web.mesh.test "$web")" alive
check "the new leader continued the order" equals "$(grep -q "continuing the order" c?.log && echo yes)" yes
check "one order for each certificate" equals "$(grep -c "Added order" "$LOG/pebble.log")" 2
check "the challenges are withdrawn" equals "$(challenges)" 0
check "port 80 serves no API" equals "$(isolated curl -s -o /dev/null -w '%{http_code}' "http://127.0.0.1:$http/v1/models")" 404
check "HTTP/3" equals "$(serial_over_quic "$api")" "$first"
expiry=$(metric "$metrics" 'portolan_acme_expiry_timestamp_seconds{certificate="api"}')
check "the edge and the status agree on the expiry" equals "${expiry}000" "$(status --json | jq '.certificates[0].expires')"

echo "-- a renewal, then one that fails"
await serial_is_not "$api" "$first"
stop_server pebble
kept=$(serial "$web")
check "renewed before the expiry" equals "$((EPOCHSECONDS < expiry))" 1
check "the renewed certificate is trusted" equals "$(get api.mesh.test "$api")" alive
check "HTTP/3 has it too" equals "$(serial_over_quic "$api")" "$(serial "$api")"
await has_failed web
check "the old certificate stays" equals "$(serial "$web")" "$kept"
check "the failure is in the metrics" equals "$(metric "1818$survivor" 'portolan_acme_failing{certificate="web"}')" 1
status | sed -n '/^listener certificates/,/^$/p'

echo "-- a restart without central"
renewed=$(serial "$api")
crash "${!pids[@]}"
start edge api
await serial_is_not "$api" ""
check "the edge serves its stored certificate" equals "$(serial "$api")" "$renewed"
check "no key is stored or logged in the clear" equals "$(grep -rlaE "PRIVATE KEY|key_pkcs8" data ./*.log | wc -l)" 0

echo "-- portolan serve"
sed -i 's/Required": true/Required": false/' pebble.json
# The edge that is still running answers the CA's query for the address.
start_pebble
spawn gateway SSL_CERT_FILE=pki/listeners-ca.pem portolan serve --data served --listen "127.0.0.1:$web" --acme-listen "127.0.0.1:$http" \
    --acme-domain ns.mesh.test --acme-directory "https://127.0.0.1:$ca/dir" --acme-accept-terms
await get ns.mesh.test "$web"
check "serve has its certificate" equals "$(portolan status --mesh served --json | jq -r '.certificates[0].state')" valid
