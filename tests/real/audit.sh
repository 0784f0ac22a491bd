#!/usr/bin/env bash
# Runs the commands of docs/operate/sso-roles-audit.md#audit-log, tampers with an export, validates the OCSF export against OCSF's schema, and continues the
# log through a restart. Everything runs in a network namespace that has only loopback.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
find_portolan
venv ocsf ocsf-json-schema==1.2.0 jsonschema==4.26.0
enter_namespaces "$@"
enter_work_directory
export PORTOLAN_MESH=$work/data

start() {
    start_gateway -f portolan.yaml --admin-listen 127.0.0.1:7500
    await portolan audit list --object 'tenant acme'
}
has_records() { portolan audit list "$@" --json | jq -e 'length > 0'; }
is_caught() { # a sed script, and a text of the error
    sed "$1" audit.jsonl >tampered.jsonl
    exits_with 6 "$2" portolan audit verify tampered.jsonl --checkpoint kept.json
}
as_token() { env -u PORTOLAN_MESH PORTOLAN_TOKEN="$token" portolan "$@" --admin 127.0.0.1:7500 --ca ca.pem; }

cat >portolan.yaml <<'EOF'
tenants: [{name: acme}]
apps: [{tenant: acme, name: web}]
models: [{name: m, registration: {}}]
EOF
check "the mesh starts" start
check "the file is applied" await has_records --object 'model m'
cp "$(mesh_info .operator)/ca.pem" .
secret=$(portolan keys create ci --tenant acme --app web --json | jq -er .secret)
portolan keys rotate ci >/dev/null
portolan config delete key ci --yes >/dev/null
portolan models replica-tokens create m >/dev/null
token=$(portolan auth tokens create reader --role viewer)
as_token auth status >/dev/null
if as_token audit list 2>/dev/null; then die "a viewer reads the audit log"; fi
portolan backup mesh.backup >/dev/null
for action in keys.change replica_token.create admin_token.create sign_in request backup.download; do
    check "$action is recorded" await has_records --action "$action"
done

check "the page's commands work" bash -euc "$(awk '/^## Audit log/ { found = 1 } found && /^```sh/ { inside = 1; next } inside && /^```/ { exit } inside' "$repository/docs/operate/sso-roles-audit.md")"
if grep -qF -e "$secret" -e "$token" audit.jsonl; then die "a secret is in the log"; fi
check "a changed record is found" is_caught '3s/"done"/"failed"/' 'record 2 was changed'
check "a dropped record is found" is_caught 3d 'dropped or reordered'
check "reordered records are found" is_caught '3{h;d};4G' 'dropped or reordered'
check "a truncated export is found" is_caught 4q truncated

portolan audit export events.jsonl --format ocsf >/dev/null
types=$(isolated "$REAL_HOME/venv-ocsf/bin/python" "$PEERS/ocsf/validate.py" events.jsonl)
check "events of every type fit OCSF's schema" test "$types" = '300201 600300 600301 600302 600303 600304'

check "the mesh starts again" start
check "its log extends the kept checkpoint" portolan audit verify --checkpoint kept.json
