#!/usr/bin/env bash
# A drill of docs/operate/separate-nodes.md and docs/operate/certificates.md with real processes: joins by token, certificates of 20 s, nodes that move
# to new IP addresses, edges that stop under load, revocation and a CA rotation. The provider counts the calls that it serves.
# It runs in a network and mount namespace of its own, in which /etc/hosts stands for DNS.
# shellcheck disable=SC2329 # `await` calls functions by name.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
find_portolan
from_apt promtool prometheus
enter_namespaces "$@"
enter_work_directory
at_exit umount -q "$work/e2"
declare -A addresses

address() { echo "${addresses[$1]}"; }
move() { # subnet, nodes...; c1 is host 11 and e1 is host 21
    subnet=$1
    for node in "${@:2}"; do addresses[$node]=127.0.$subnet.$(tr ce 12 <<<"$node"); done
    for node in "${!addresses[@]}"; do echo "${addresses[$node]} $node.test"; done >hosts
}
central() {
    cat >"$1.toml" <<TOML
data = "data/$1"
id = ${1#c}
seal_keys = "seal.keys"
mesh = { listen = "$(address "$1"):7400", advertise = "$1.test:7400", credentials = "$1" }
admin = { listen = "$(address "$1"):7443" }
metrics = { listen = "$(address "$1"):8080" }
$([ "$1" != c1 ] || echo 'members = [{ id = 1, name = "c1", region = "eu", mesh = "c1.test:7400" }]')
TOML
    spawn "$1" portolan central --config "$1.toml"
}
edge() {
    cat >"$1.toml" <<TOML
data = "data/$1"
central = ["c1.test:7400", "c2.test:7400"]
deregister = true
mesh = { listen = "$(address "$1"):7400", advertise = "$1.test:7400", credentials = "$1" }
ingress = [{ listen = "$(address "$1"):8080", metrics = true }]
TOML
    spawn "$1" portolan edge --config "$1.toml"
}
operate() { portolan "$@" --admin c1.test:7443 --credentials alice; }
join() { portolan nodes join --central c1.test:7400 --token-file "$1" --name "$2" --out "${3:-$2}"; } # token, name, directory
call() {
    curl -fsS --noproxy '*' --max-time 10 -o /dev/null "http://$1.test:8080/v1/chat/completions" -H "authorization: Bearer $key" \
        -H 'content-type: application/json' -d '{"model":"cent","messages":[{"role":"user","content":"hi"}]}'
}
expiry() {
    curl -fsS --noproxy '*' "http://$1.test:8080/metrics" | awk '$1 == "portolan_node_certificate_expiry_timestamp_seconds" { print $2 }'
}
expires_after() { for node in "${@:2}"; do [ "$(expiry "$node")" -gt "$1" ] || return 1; done; } # time, nodes...
has_passed() { [ "$EPOCHSECONDS" -gt "$1" ]; }
members_moved() { operate nodes members list --json | jq -e "all(.members[]; .mesh | startswith(\"127.0.$subnet.\"))"; }
state() { operate nodes list --json | jq -r ".[] | select(.name == \"$1\") | .state"; }
served() { wc -l <served; }
has_served() { [ "$(served)" -ge "$1" ]; }
ledger() { operate budgets ledger check --json | jq -r ".rows[0] | $1"; }
has_all_receipts() { [ "$(ledger '.receipts / 10000000')" = "$(served)" ]; }
alerts() { # expiry; prints 1 if the shipped warning fires for it after two hours, else 0
    for count in 0 1; do
        cat >rules-test.yml <<YAML
rule_files: ["$repository/deploy/monitoring/alerts.rules.yml"]
tests:
  - interval: 1m
    input_series: [{series: portolan_node_certificate_expiry_timestamp_seconds, values: "$(($1 - EPOCHSECONDS))+0x120"}]
    promql_expr_test:
      - expr: count(ALERTS{alertname="PortolanNodeCertificateExpiring", alertstate="firing"}) or vector(0)
        eval_time: 2h
        exp_samples: [{labels: "{}", value: $count}]
YAML
        if isolated promtool test rules rules-test.yml &>>promtool.log; then echo "$count"; fi
    done
}

touch hosts served
mount --bind hosts /etc/hosts
spawn provider python3 -c '
import http.server, json, time
class Provider(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        with open("served", "a") as served:
            print(self.headers["authorization"], file=served)
        time.sleep(0.3)
        choice = {"index": 0, "message": {"role": "assistant", "content": "hi"}, "finish_reason": "stop"}
        usage = {"prompt_tokens": 1, "completion_tokens": 1, "total_tokens": 2}
        body = json.dumps({"id": "c", "object": "chat.completion", "created": 1, "model": "m", "choices": [choice], "usage": usage})
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body.encode())
http.server.ThreadingHTTPServer(("127.0.0.1", 8000), Provider).serve_forever()
'
key=a-client-key-for-this-drill-only
cat >mesh.yaml <<YAML
tenants: [{name: acme}]
apps: [{tenant: acme, name: web}]
keys: [{name: key, tenant: acme, app: web, secret: $key}]
budgets: [{name: all, tenant: acme, unit: usd, window: total, limit: 50}]
providers: [{name: vendor, base_url: "http://127.0.0.1:8000", credential: sk-first}]
models: [{name: cent, provider: vendor, price: {input: 0, output: 0, call: 0.01}, context: 8192, output_cap: 64}]
YAML
{
    portolan nodes pki init --mesh test
    portolan nodes pki seal-key --out seal.keys
    portolan nodes pki issue --role operator --region eu --node alice --out alice
    portolan nodes pki issue --role operator --region eu --node bob --out bob --days 1
    portolan nodes pki issue --role central --region eu --node c1 --out c1
} &>pki.log

echo "-- edges join with one token"
move 1 c{1,2,3} e{1,2,3}
central c1
await operate config apply -f mesh.yaml
check "no token without a delegated CA" fails_with "pki delegate" operate nodes join-tokens create --region eu
await operate nodes pki delegate --validity 20s
operate nodes join-tokens create --region eu --uses 2 >token 2>>pki.log
join token e1 >>pki.log
# A join retries a name that is taken, so e1 must renew its certificate meanwhile.
edge e1
check "a joined node keeps its name" fails_with "belongs to another node" join token e1 other
check "a member keeps its name" fails_with "belongs to another node" join token c1 other
join token e2 >>pki.log
first=$((EPOCHSECONDS + 20))
check "a token is used up" fails_with "used up" join token e3
mount --bind e2 e2 && mount -o remount,ro,bind e2
edge e2
await call e1
await call e2
check "both edges are registered" equals "$(state e1) $(state e2)" "registered registered"

echo "-- the only central node moves"
crash c1
move 2 c1
central c1
await members_moved
await call e1
await call e2
echo "PASS both edges reach the provider through the new address"

echo "-- certificates of 20 s renew themselves"
for node in c2 c3; do
    operate nodes join-tokens create --role central --region eu --uses 1 --name $node >central-token 2>>pki.log
    join central-token $node >>pki.log
    central $node
    await operate nodes members add --id ${node#c} --name $node --region eu --mesh-address $node.test:7400
done
await expires_after $((EPOCHSECONDS + 21)) c2 c3 e1 e2
await has_passed "$first"
check "a read-only directory has its renewal in the data directory" equals "$(ls data/e2/renewed.pem)" data/e2/renewed.pem
check "the alert fires for a short validity" equals "$(alerts "$(expiry e1)")" 1
operate nodes pki delegate --validity 365d >>pki.log
await expires_after $((EPOCHSECONDS + 364 * 86400)) c1 c2 c3 e1 e2
check "the alert ends after a renewal, also of an offline certificate" equals "$(alerts "$(expiry c1)")" 0
check "an operator is warned" equals "$(portolan config history --admin c1.test:7443 --credentials bob 2>&1 | grep -c 'pki rotate')" 1

echo "-- all nodes are killed, and start on new addresses"
await has_all_receipts
crash c1 c2 c3 e1 e2
move 3 c{1,2,3} e{1,2,3}
for node in c1 c2 c3; do central $node; done
edge e1 && edge e2
await call e1
await call e2
await members_moved
echo "PASS the mesh serves, and lists the new addresses"
sed -i 's/sk-first/sk-second/' mesh.yaml
operate config apply -f mesh.yaml >>pki.log
check "a new credential has an epoch" equals "$(operate config history --json | jq -r '.[0].note')" "replace the credential of provider vendor"
await call e1
check "the provider gets it" equals "$(tail -1 served)" "Bearer sk-second"

echo "-- an edge is scaled away under load, and another takes its name"
await has_all_receipts
crashed=$(ledger .crash)
operate nodes join-tokens create --region eu >token 2>>pki.log
clients=()
at_exit touch "$work/quiet"
for node in e1 e3 e3 e3 e3; do
    while [ ! -e quiet ]; do call $node 2>/dev/null || sleep 0.2; done &
    clients+=($!)
done
for round in 1 2; do
    join token e3 >>pki.log
    edge e3
    await call e3
    await has_served $(($(served) + 25))
    kill -TERM "${pids[e3]}"
    await_exit e3
    check "round $round: the edge exits with 0 and is deregistered" equals "$exit_status $(state e3)" "0 deregistered"
    rm -r data/e3 && mv e3 "e3-$round"
done
touch quiet
wait "${clients[@]}"
await has_all_receipts
check "the ledger has each of the provider's $(served) calls, and no further charge" equals "$(ledger '"\(.balanced) \(.crash) \(.orphaned)"')" "true $crashed 0"
check "e3 holds no credit" equals "$(operate budgets leases --json | jq '[.rows[] | select(.edge == "e3")] | length')" 0
mv e3-1 e3 && edge e3 && await_exit e3
check "the name's first holder is refused" equals "$exit_status $(grep -c 'certificate is revoked' e3.log)" "1 1"
join token unused >>pki.log
operate nodes delete unused --yes >>pki.log
check "a name that never registered is freed" equals "$(join token unused second | grep -c 'now holds')" 1

echo "-- revocation"
operate nodes revoke e1 --yes &>>pki.log
await_exit e1
check "a revoked edge exits" equals "$exit_status $(state e1)" "1 revoked"
check "an earlier token does not bring it back" fails_with "revoked after this token" join token e1 other
check "its credit blocks its removal" fails_with "leases lost" operate nodes delete e1 --yes
{
    operate budgets leases lost e1 --reason revoked --yes
    operate nodes delete e1 --yes
    operate nodes revoke bob --role operator --yes
} >>pki.log
await grep -q bob data/c1/directory
crash c1 c2 c3
central c1
is_bob_refused() { { portolan status --admin c1.test:7443 --credentials bob 2>&1 || true; } | grep 'revoked certificate'; }
await is_bob_refused
edge e1 && await_exit e1
check "a restarted node without a majority refuses both" equals "$exit_status" 1
central c2 && central c3
await call e2

echo "-- the CA is rotated"
umount e2
{
    portolan nodes pki rotate --authority
    portolan nodes pki rotate --trust-only --credentials c1 c2 c3 alice
} >>pki.log 2>&1 || die "pki rotate failed: $(tail -2 pki.log)"
cp pki/ca.pem e2
await operate nodes pki delegate
has_new_ca() { isolated openssl x509 -in pki/ca.pem -out new-ca.pem && isolated openssl verify -CAfile new-ca.pem {c1,c2,c3,e2}/node.pem; }
await has_new_ca
await call e2
echo "PASS every running node has a certificate from the new CA"
check "no token is logged" equals "$(cat {c,e}?.log | grep -c "$(cut -c15-62 token)")" 0
