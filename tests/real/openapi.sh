#!/usr/bin/env bash
# Checks the admin API against its OpenAPI document: a generated client mints a key, the commands of docs/reference/admin-api.md work,
# and schemathesis finds nothing. With `full`, schemathesis also tries boundary values and sequences, which takes much longer.
# Generated configuration can name any host, so everything runs in a network namespace that has only loopback.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
find_portolan
venv openapi schemathesis==4.32.5 openapi-python-client==0.29.1
enter_namespaces "$@"
enter_work_directory
tools=$REAL_HOME/venv-openapi/bin
url=https://127.0.0.1:7500

cat >base.yaml <<'EOF'
tenants: [{name: base}]
apps: [{tenant: base, name: web}]
keys: [{name: base, tenant: base, app: web, secret: a-client-key-for-this-test-only}]
providers: [{name: base, base_url: 'http://127.0.0.1:9', credential: a-provider-key-for-this-test}]
models: [{name: base, provider: base, price: {input: 1, output: 2}, output_cap: 100}]
budgets: [{name: base, tenant: base, unit: usd, window: month, limit: 10}]
EOF
start_gateway -f base.yaml --admin-listen 127.0.0.1:7500
accepts() { http_ok -H "authorization: Bearer $1" "$gateway_url/v1/models"; }
check "the gateway starts" await accepts a-client-key-for-this-test-only
operator=$(mesh_info .operator)
admin() { # a path, then options of curl
    curl -sS --noproxy '*' --fail-with-body --insecure --cert "$operator/node.pem" --key "$operator/node.key" "$url$1" "${@:2}"
}

portolan config openapi >printed.json
admin /v1/openapi.json >served.json
check "the printed document is the served one" cmp printed.json served.json
check "and the committed one" cmp printed.json "$repository/docs/openapi.json"

# The generator calls ruff, which lies beside it.
generate() { PATH=$tools:$PATH isolated openapi-python-client generate --path served.json --meta none --output-path admin_client; }
check "a client is generated" generate
secret=$(isolated PYTHONPATH="$work" "$tools/python" "$repository/tests/real/openapi_client.py" "$url" "$operator")
check "the key that it mints works at the edge" await accepts "$secret"

# shellcheck disable=SC2016 # The backticks are Markdown's.
sed -n '/^## Objects$/,/^## Lists$/p' "$repository/docs/reference/admin-api.md" | sed -n '/^```sh$/,/^```$/{/^```/!p}' >documented.sh
# shellcheck source=/dev/null
source documented.sh >documented.json
check "the documented commands create, change and delete a tenant" \
    jq -es 'map(.object.weight) == [1, 3, null] and all(.changed)' documented.json

phases=fuzzing examples=5
if [ "${1:-}" = full ]; then phases=coverage,fuzzing,stateful examples=100; fi
# The event stream is left out, because it does not end.
# With a certificate, schemathesis could not check that a request without credentials is refused.
token=$(admin /v1/admin-tokens -d '{"name": "schemathesis", "role": "admin"}' | jq -r .secret)
check "schemathesis finds nothing" isolated "$tools/schemathesis" --config-file "$repository/tests/real/schemathesis.toml" run served.json \
    --url "$url" --tls-verify false --header "Authorization: Bearer $token" \
    --exclude-path /v1/live/events --phases "$phases" --max-examples "$examples" --request-timeout 30
is_admin() {
    curl -sS --noproxy '*' --insecure -H "Authorization: Bearer $token" "$url/v1/me" |
        jq -e '.permissions | index("administer")' >/dev/null
}
check "no generated request took the token's role away" is_admin
check "the gateway did not panic" test "$(grep -c panicked gateway.log)" = 0
