#!/usr/bin/env bash
# Credentials from a real Vault in dev mode over TLS, through `portolan serve`: each authentication method, new and deleted
# versions, a path outside the prefix, an untrusted certificate, and a restart while Vault is sealed or down. The provider is a
# local server that records the credential it gets. It also imitates the token review of a Kubernetes API server.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
find_portolan
from_conda vault vault
enter_work_directory
mkdir tls
vault_port='' metrics_port='' provider_port=''
free_ports vault_port metrics_port provider_port
address=https://127.0.0.1:$vault_port
vault() { isolated VAULT_ADDR="$address" VAULT_CACERT=tls/vault-ca.pem VAULT_TOKEN=root CHECKPOINT_DISABLE=1 vault "$@"; }

spawn provider python3 -c '
import http.server, json, pathlib, sys
class Provider(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        choice = {"index": 0, "message": {"role": "assistant", "content": "hi"}, "finish_reason": "stop"}
        body = json.dumps({"id": "c", "object": "chat.completion", "created": 1, "model": "m", "choices": [choice]}).encode()
        if self.path.endswith("/tokenreviews"):
            status = {"authenticated": True, "audiences": ["vault"], "user": {"username": "system:serviceaccount:ns:central", "uid": "1"}}
            body = json.dumps({"kind": "TokenReview", "apiVersion": "authentication.k8s.io/v1", "status": status}).encode()
        else:
            pathlib.Path(sys.argv[2]).write_text(self.headers.get("authorization", ""))
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Provider).serve_forever()
' "$provider_port" seen
spawn vault CHECKPOINT_DISABLE=1 vault server -dev-tls -dev-tls-cert-dir="$work/tls" -dev-listen-address="127.0.0.1:$vault_port" \
    -dev-root-token-id=root -dev-no-store-token
await_start vault vault kv put secret/other api_key=canary-other
# Vault deletes its own copy when it stops.
cp tls/vault-ca.pem ca.pem
echo 'path "secret/data/portolan/*" { capabilities = ["read"] }' | vault policy write portolan - >/dev/null
vault token create -policy=portolan -field=token >./token
vault auth enable approle >/dev/null
vault write auth/approle/role/portolan token_policies=portolan token_ttl=5s >/dev/null
vault write -f -field=secret_id auth/approle/role/portolan/secret-id >secret-id
role_id=$(vault read -field=role_id auth/approle/role/portolan/role-id)
vault auth enable kubernetes >/dev/null
vault write auth/kubernetes/config "kubernetes_host=http://127.0.0.1:$provider_port" disable_local_ca_jwt=true >/dev/null
vault write auth/kubernetes/role/portolan bound_service_account_names=central bound_service_account_namespaces=ns audience=vault \
    token_policies=portolan >/dev/null
for part in '{"alg":"RS256"}' '{"aud":["vault"],"kubernetes.io":{"namespace":"ns","serviceaccount":{"name":"central","uid":"1"}}}' signature; do
    printf %s "$part" | basenc --base64url -w0 | tr -d =
    echo
done | paste -sd. >jwt

key=a-client-key-for-this-test-only
echo "$key" >key
cat >config.yaml <<EOF
providers: [{name: p, base_url: "http://127.0.0.1:$provider_port", credential: {vault: secret/portolan/p#api_key}}]
models: [{name: m, provider: p}]
keys: [{name: k, secret: {file: key}}]
EOF
start() { # the line of [vault] that selects the authentication, and optionally the line that replaces the trusted CA
    printf '[vault]\nurl = "%s"\nprefix = "secret/portolan"\nrefresh_s = 1\n%s\n%s\n' "$address" "$1" \
        "${2-authorities = \"ca.pem\"}" >central.toml
    start_gateway -f config.yaml --metrics-listen "127.0.0.1:$metrics_port" --central-config central.toml
}
sends() { # the credential that the provider must get
    curl -fsS --noproxy '*' "$gateway_url/v1/chat/completions" -H "authorization: Bearer $key" \
        -H 'content-type: application/json' -d '{"model":"m","messages":[{"role":"user","content":"hi"}]}' &&
        [ "$(cat seen)" = "Bearer $1" ]
}
failing() { # the expected number of credentials that cannot be refreshed
    curl -fsS --noproxy '*' "http://127.0.0.1:$metrics_port/metrics/central" | grep "^portolan_vault_failing_credentials $1"
}

version=0
approle="approle = { role_id = \"$role_id\", secret_id_file = \"$work/secret-id\" }"
for auth in 'token_file = "token"' 'kubernetes = { role = "portolan", token_file = "jwt" }' "$approle"; do
    vault kv put secret/portolan/p "api_key=canary-$((++version))" >/dev/null
    start "$auth"
    await sends "canary-$version"
    for _ in 1 2 3; do
        vault kv put secret/portolan/p "api_key=canary-$((++version))" >/dev/null
        # The default `refresh_s` of 60 would take longer.
        REAL_WAIT=30 await sends "canary-$version"
    done
    echo "PASS new versions arrive with ${auth%% *}"
done

sed 's|secret/portolan/p|secret/other|' config.yaml >outside.yaml
check "a path outside the prefix is refused" exits_with 3 'is outside secret/portolan/' portolan config apply -f outside.yaml --mesh data
cp check.log outside.log

vault kv delete secret/portolan/p >/dev/null
await failing 1
sends "canary-$version" >/dev/null
vault kv put secret/portolan/p "api_key=canary-$((++version))" >/dev/null
await sends "canary-$version"
await failing 0
echo "PASS a deleted secret leaves the last version in use"

vault write -field=secret_id auth/approle/role/portolan/secret-id num_uses=1 >single-use
start "${approle/secret-id/single-use}"
for _ in $(seq 8); do
    vault kv put secret/portolan/p "api_key=canary-$((++version))" >/dev/null
    await sends "canary-$version"
done
echo "PASS the token of a single login is renewed beyond its lease"
start "${approle/secret-id/single-use}"
await failing 1
await sends "canary-$version"
is_reported() { { portolan doctor --mesh data 2>&1 || true; } | grep 'cannot log in to Vault' >doctor.log; }
await is_reported
echo "PASS the last version outlasts a restart while Vault refuses the login"

start "$approle" ''
await failing 1
grep -q 'cannot refresh.*certificate' gateway.log
echo "PASS a certificate of an unknown CA is refused"

vault operator seal >/dev/null
for outage in sealed down; do
    if [ "$outage" = down ]; then stop vault; fi
    start "$approle"
    await failing 1
    await sends "canary-$version"
    echo "PASS the last version outlasts a restart while Vault is $outage"
done

if grep -rl canary- data gateway.log outside.log; then die "a secret is in these files"; fi
echo "PASS no secret is in a log or in the data directory"
