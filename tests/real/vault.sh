#!/usr/bin/env bash
# Credentials from a real Vault in dev mode over TLS, through `portolan serve`: each authentication method, new and deleted
# versions, a path outside the prefix, an untrusted certificate, and a restart while Vault is sealed or down. The provider is a
# local server that records the credential it gets. It also imitates the token review of a Kubernetes API server.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
[ -n "${PORTOLAN:-}" ] || cargo build -p portolan --locked --quiet
portolan=${PORTOLAN:-$PWD/${CARGO_TARGET_DIR:-target}/debug/portolan}
prefix=${REAL_HOME:-$HOME/.cache/portolan/peers}/vault
if [ ! -x "$prefix/bin/vault" ]; then
    command -v micromamba >/dev/null || { echo "SKIPPED: micromamba is needed to install vault"; exit 0; }
    micromamba create -y -q -p "$prefix" --override-channels -c conda-forge vault
fi
data=$(mktemp -d)
server='' gateway='' provider=''
end() { [ -z "$1" ] || { kill -TERM "$1" 2>/dev/null && wait "$1"; } || true; }
cleanup() {
    local status=$?
    end "$gateway"
    end "$server"
    end "$provider"
    if [ "$status" = 0 ]; then rm -rf "$data"; else echo "FAILED; logs are kept in $data"; fi
}
trap cleanup EXIT
mkdir "$data/home" "$data/tls"

read -r vault_port gateway_port metrics_port provider_port < <(python3 -c '
import socket
held = [socket.create_server(("127.0.0.1", 0)) for _ in range(4)]
print(*(one.getsockname()[1] for one in held))')
address=https://127.0.0.1:$vault_port
isolated=(env -i "HOME=$data/home" "VAULT_ADDR=$address" "VAULT_CACERT=$data/tls/vault-ca.pem" VAULT_TOKEN=root
    CHECKPOINT_DISABLE=1 "$prefix/bin/vault")
vault() { "${isolated[@]}" "$@"; }
await() {
    for _ in $(seq 150); do
        if "$@" >/dev/null 2>&1; then return 0; fi
        sleep 0.2
    done
    echo "timed out: $*"
    return 1
}

python3 -c '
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
' "$provider_port" "$data/seen" 2>"$data/provider.log" &
provider=$!
"${isolated[@]}" server -dev-tls "-dev-tls-cert-dir=$data/tls" "-dev-listen-address=127.0.0.1:$vault_port" -dev-root-token-id=root \
    -dev-no-store-token >"$data/vault.log" 2>&1 &
server=$!
await vault kv put secret/other api_key=canary-other
# Vault deletes its own copy when it stops.
cp "$data/tls/vault-ca.pem" "$data/ca.pem"
echo 'path "secret/data/portolan/*" { capabilities = ["read"] }' | vault policy write portolan - >/dev/null
vault token create -policy=portolan -field=token >"$data/token"
vault auth enable approle >/dev/null
vault write auth/approle/role/portolan token_policies=portolan token_ttl=5s >/dev/null
vault write -f -field=secret_id auth/approle/role/portolan/secret-id >"$data/secret-id"
role_id=$(vault read -field=role_id auth/approle/role/portolan/role-id)
vault auth enable kubernetes >/dev/null
vault write auth/kubernetes/config "kubernetes_host=http://127.0.0.1:$provider_port" disable_local_ca_jwt=true >/dev/null
vault write auth/kubernetes/role/portolan bound_service_account_names=central bound_service_account_namespaces=ns audience=vault \
    token_policies=portolan >/dev/null
for part in '{"alg":"RS256"}' '{"aud":["vault"],"kubernetes.io":{"namespace":"ns","serviceaccount":{"name":"central","uid":"1"}}}' signature; do
    printf %s "$part" | basenc --base64url -w0 | tr -d =
    echo
done | paste -sd. >"$data/jwt"

key=a-client-key-for-this-test-only
echo "$key" >"$data/key"
cat >"$data/config.yaml" <<EOF
providers: [{name: p, base_url: "http://127.0.0.1:$provider_port", credential: {vault: secret/portolan/p#api_key}}]
models: [{name: m, provider: p}]
keys: [{name: k, secret: {file: key}}]
EOF
start() { # the line of [vault] that selects the authentication, and optionally the line that replaces the trusted CA
    end "$gateway"
    printf '[vault]\nurl = "%s"\nprefix = "secret/portolan"\nrefresh_s = 1\n%s\n%s\n' "$address" "$1" \
        "${2-authorities = \"ca.pem\"}" >"$data/central.toml"
    "$portolan" serve -f "$data/config.yaml" --data "$data/mesh" --listen "127.0.0.1:$gateway_port" \
        --metrics-listen "127.0.0.1:$metrics_port" --central-config "$data/central.toml" >>"$data/portolan.log" 2>&1 &
    gateway=$!
}
sends() { # the credential that the provider must get
    curl -fsS --noproxy '*' "http://127.0.0.1:$gateway_port/v1/chat/completions" -H "authorization: Bearer $key" \
        -H 'content-type: application/json' -d '{"model":"m","messages":[{"role":"user","content":"hi"}]}' &&
        [ "$(cat "$data/seen")" = "Bearer $1" ]
}
failing() { # the expected number of credentials that cannot be refreshed
    curl -fsS --noproxy '*' "http://127.0.0.1:$metrics_port/metrics/central" | grep "^portolan_vault_failing_credentials $1"
}

version=0
approle="approle = { role_id = \"$role_id\", secret_id_file = \"$data/secret-id\" }"
for auth in 'token_file = "token"' 'kubernetes = { role = "portolan", token_file = "jwt" }' "$approle"; do
    vault kv put secret/portolan/p "api_key=canary-$((++version))" >/dev/null
    start "$auth"
    await sends "canary-$version"
    for _ in 1 2 3; do
        vault kv put secret/portolan/p "api_key=canary-$((++version))" >/dev/null
        await sends "canary-$version"
    done
    echo "ok: new versions arrive with ${auth%% *}"
done

status=0
sed 's|secret/portolan/p|secret/other|' "$data/config.yaml" >"$data/outside.yaml"
"$portolan" apply -f "$data/outside.yaml" --mesh "$data/mesh" >"$data/outside.log" 2>&1 || status=$?
[ "$status" = 3 ]
grep -q 'is outside secret/portolan/' "$data/outside.log"
echo "ok: a path outside the prefix is refused"

vault kv delete secret/portolan/p >/dev/null
await failing 1
sends "canary-$version" >/dev/null
vault kv put secret/portolan/p "api_key=canary-$((++version))" >/dev/null
await sends "canary-$version"
await failing 0
echo "ok: a deleted secret leaves the last version in use"

vault write -field=secret_id auth/approle/role/portolan/secret-id num_uses=1 >"$data/single-use"
start "${approle/secret-id/single-use}"
for _ in $(seq 8); do
    vault kv put secret/portolan/p "api_key=canary-$((++version))" >/dev/null
    await sends "canary-$version"
done
echo "ok: the token of a single login is renewed beyond its lease"
start "${approle/secret-id/single-use}"
await failing 1
await sends "canary-$version"
"$portolan" doctor --mesh "$data/mesh" >"$data/doctor.log" 2>&1 || true
grep -q 'cannot log in to Vault' "$data/doctor.log"
echo "ok: the last version outlasts a restart while Vault refuses the login"

start "$approle" ''
await failing 1
grep -q 'cannot refresh.*certificate' "$data/portolan.log"
echo "ok: a certificate of an unknown CA is refused"

vault operator seal >/dev/null
for outage in sealed down; do
    if [ "$outage" = down ]; then end "$server" && server=; fi
    start "$approle"
    await failing 1
    await sends "canary-$version"
    echo "ok: the last version outlasts a restart while Vault is $outage"
done

if grep -rl canary- "$data/mesh" "$data/portolan.log" "$data/outside.log"; then exit 1; fi
echo "ok: no secret is in a log or in the data directory"
