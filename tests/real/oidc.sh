#!/usr/bin/env bash
# Runs the commands of tests/real/examples/oidc.md against oidc-provider, with free ports in place of 8080, 8000 and 9400. Then checks bad
# tokens, a rotation of the provider's signing key, the deny-list and an outage of the provider. The model is a mock.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
# shellcheck source=tests/real/peers/oidc.sh
source "$PEERS/oidc.sh"
find_portolan
install_oidc
enter_work_directory
gateway_port='' model_port='' oidc_port=''
free_ports gateway_port model_port oidc_port

block() {
    code_block "$repository/tests/real/examples/oidc.md" "$1" |
        sed -E "s/\\b8080\\b/$gateway_port/g; s/\\b8000\\b/$model_port/g; s/\\b9400\\b/$oidc_port/g"
}
run() {
    local commands
    commands=$(block "$1") && isolated bash -ec "$commands"
}
# token [AUDIENCE [SCOPE]]
token() {
    isolated curl -fsS "http://127.0.0.1:$oidc_port/token" -u search:search-secret -d grant_type=client_credentials \
        -d "resource=${1:-https://llm.example.com}" -d "scope=${2:-chat}" | jq -er .access_token
}
# answers STATUS TOKEN; the body is left in response.json.
answers() {
    [ "$(isolated curl -sS -o response.json -w '%{http_code}' "http://127.0.0.1:$gateway_port/v1/models" \
        -H "authorization: Bearer $2")" = "$1" ]
}
# with_header JSON TOKEN: the token with another header.
with_header() { echo "$(printf %s "$1" | basenc --base64url -w0 | tr -d =).${2#*.}"; }
epoch() { portolan status --mesh data --json | jq -e .epoch; }
fetches() { grep -c '^GET /jwks' oidc.log; }
is_billed() { run "portolan usage" | grep search >/dev/null; }
# apply LINE...: applies the page's file with further fields of the issuer.
apply() {
    { block tenants: && printf '    %s\n' "$@"; } >changed.yaml
    portolan config apply -f changed.yaml --mesh data --yes >/dev/null
}

start_oidc "$oidc_port"
spawn model node "$PEERS/oidc/model.mjs" "$model_port"
block tenants: >portolan.yaml
spawn gateway bash -c "exec $(block "portolan serve")"
await_start model http_ok "http://127.0.0.1:$model_port/health"
await_start gateway http_ok "http://127.0.0.1:$gateway_port/readyz"
run "curl -fsS http://127.0.0.1:9400/token"
first=$(cat token)
run "curl -fsS http://127.0.0.1:8080/v1/chat" | jq -e '.usage.completion_tokens == 1' >/dev/null
await is_billed
isolated curl -fsS "http://127.0.0.1:$gateway_port/v1/key" -H "authorization: Bearer $first" |
    jq -e '.name == "jwt.corp" and .app == "search" and (.expires_at - now | . > 500 and . <= 600)' >/dev/null
echo "PASS a token of the provider is served, billed to its app, and told its expiry"

brief=$(token https://llm.example.com brief)
answers 200 "$brief" || die "a token was refused before its expiry"
await answers 401 "$brief"
message=$(jq -er .error.message response.json)
unsigned=$(with_header '{"alg":"none"}' "${first%.*}.")
symmetric=$(with_header '{"alg":"HS256"}' "$first")
for bad in "$unsigned" "$symmetric" "$(token https://other.example.com)" "${first%.*}.${brief##*.}" \
    "$first$(printf %017000d 0)" "$first$(printf %050000d 0)" "$(printf %050000d 0)"; do
    answers 401 "$bad" || die "a bad token did not get 401"
    [ "$(jq -r .error.message response.json)" = "$message" ] || die "the refusals differ"
done
echo "PASS expired, unsigned, wrong-algorithm, wrong-audience, wrongly signed and oversized tokens get the same 401"

before=$(epoch)
stop oidc
rotate_oidc_key
start_oidc "$oidc_port"
# The first request may have asked for the keys, and an edge asks once in five seconds.
sleep 5
answers 200 "$(token)" || die "the first token of the new key was refused"
answers 200 "$first" || die "a token of the previous key was refused"
[ "$(epoch)" = "$before" ] || die "the rotation made an epoch"
echo "PASS a new signing key works on its first request, without an epoch"

sleep 5
before=$(fetches)
for number in $(seq 20); do
    answers 401 "$(with_header "{\"alg\":\"RS256\",\"kid\":\"$number\"}" "$first")" || die "an unknown key did not get 401"
done
caused=$(($(fetches) - before))
[[ $caused = [12] ]] || die "20 unknown keys caused $caused fetches"
echo "PASS 20 unknown keys caused $caused fetch(es)"

apply "$(block deny:)"
await answers 401 "$first"
apply "refresh_s: 10" "max_stale_s: 20"
portolan config show issuer corp --mesh data | grep subjects >/dev/null || die "a file without the deny-list lifted it"
apply "refresh_s: 10" "max_stale_s: 20" "deny: {subjects: [], token_ids: []}"
await answers 200 "$first"
echo "PASS the deny-list ends a remembered token"

stop oidc
jq '.[:1]' oidc-keys.json >newest.json
mv newest.json oidc-keys.json
start_oidc "$oidc_port"
await answers 401 "$first"
echo "PASS a key that the provider withdrew stops working"

unseen=$(token)
stop oidc
began=$SECONDS
answers 200 "$unseen" || die "a token was refused while the provider was down"
await answers 401 "$unseen"
took=$((SECONDS - began))
[ "$took" -ge 9 ] || die "the keys lasted $took s, with max_stale_s: 20"
figure "keys of a provider that is down, with max_stale_s: 20" "$took" s '<=' 22
start_oidc "$oidc_port"
await answers 200 "$unseen"
echo "PASS with the provider down its keys worked for $took s, and work again when it is back"
