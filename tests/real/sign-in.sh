#!/usr/bin/env bash
# Runs the configuration and the commands of docs/operate/sso-roles-audit.md against oidc-provider; it uses
# the page's variant with an audience, and other addresses and groups.
# It also signs in to the console, renews a session, rotates the provider's signing key, and stops the provider.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
# shellcheck source=tests/real/peers/oidc.sh
source "$PEERS/oidc.sh"
find_portolan
page=$repository/docs/operate/sso-roles-audit.md
install_oidc
enter_work_directory
oidc_port='' admin_port=''
free_ports oidc_port admin_port
issuer=http://127.0.0.1:$oidc_port admin=127.0.0.1:$admin_port contexts=$work/config/portolan/contexts.toml

block() { # a language, and a text of the block
    awk -v fence="\`\`\`$1" -v wanted="$2" '
        $0 == fence { inside = 1; text = ""; next }
        inside && /^```/ { inside = 0; if (index(text, wanted)) { printf "%s", text; exit } }
        inside { text = text $0 "\n" }' "$page" |
        sed "s|https://login.example.com|$issuer|; s/central-eu:7500/$admin/; s/groups: \[platform\]/groups: [ann-team]/"
}
run_block() { timeout 60 bash -euc "$(block sh "$1" | grep . || echo false)"; }
sign_in() { # a user, then the command that signs in
    rm -f login.log
    "${@:2}" >login.out 2>login.log &
    track login
    await grep -q '^Open ' login.log &&
        isolated python3 "$PEERS/oidc/approve.py" "$(awk '/^Open / { print $2 }' login.log)" "$1" &&
        await_exit login && [ "$exit_status" = 0 ]
}
is_user() { portolan auth status --json | jq -e ".name == \"user:corp:$1\" and [.roles[].role] == $2"; }
stored() { sed -n "s/^$1 = \"\(.*\)\"$/\1/p" "$contexts"; }
with_token() { PORTOLAN_TOKEN=$1 portolan "${@:2}" --admin "$admin" --ca ca.pem; }
is_refused() { exits_with 5 'missing or not valid' with_token "$1" whoami; }
provider() { isolated curl -sS --noproxy '*' "$issuer/token" "$@"; }
refresh() { provider -d "client_id=portolan-cli&grant_type=refresh_token&refresh_token=$1"; }
is_audited() { [[ $(portolan audit list --category sign_in --mesh data --json) == *"$1"* ]]; }
at_console() { isolated python3 "$PEERS/oidc/approve.py" "$(mesh_info '.console | split("#")[0]')v1/console/oidc/start" "$1"; }
key_id() { jq -rR 'split(".")[0] | gsub("-"; "+") | gsub("_"; "/") | @base64d | fromjson | .kid' <<<"$1"; }

start_oidc "$oidc_port"
echo 'tenants: [{name: acme}]' >portolan.yaml
start_gateway -f portolan.yaml --admin-listen "$admin"
check "the mesh starts" await portolan status --mesh data
cp "$(mesh_info .operator)/ca.pem" .
check "without an issuer, TLS demands a certificate" exits_with 5 'certificate' portolan auth login --admin "$admin" --ca ca.pem
{ block yaml audience: && block yaml role_bindings: | sed -n '/^role_bindings:/,$p'; } >sign-in.yaml
check "the page's configuration applies" portolan config apply -f sign-in.yaml --mesh data --yes

check "the page's commands sign in" sign_in ann run_block 'portolan auth login prod'
check "the user's group makes it an admin" is_user ann '["admin"]'
check "only the user can read the session" test "$(stat -c %a "$contexts")" = 600
check "a streamed response works with a session" portolan backup signed-in.backup
check "the user signs in to the console" test "$(at_console ann | jq -r .name)" = user:corp:ann
check "a user without a role does not" exits_with 1 'has%20no%20role' at_console bob
check "the page's token commands work" run_block 'tokens create dashboards'
check "the revoked token is refused" is_refused "$(cat dashboards.token)"
check "a client's token is refused" is_refused \
    "$(provider -u search:search-secret -d 'grant_type=client_credentials&resource=https://llm.example.com' | jq -er .access_token)"

first=$(stored access_token)
sed -i 's/^renew_at = .*/renew_at = 0/' "$contexts"
readers=()
for _ in 1 2 3; do
    portolan auth status >/dev/null &
    readers+=($!)
done
for reader in "${readers[@]}"; do wait "$reader" || die "concurrent commands do not share one renewal"; done
check "a session that is due is renewed" test "$(stored access_token)" != "$first"
sed -i 's/^access_token = .*/access_token = "outdated"/' "$contexts"
check "a refused access token is renewed" is_user ann '["admin"]'
refresh_token=$(stored refresh_token)
check "the page's command signs out" run_block 'portolan auth logout'
check "the provider has revoked the refresh token" test "$(refresh "$refresh_token" | jq -r .error)" = invalid_grant
check "commands then need a sign-in" exits_with 2 'portolan auth login' portolan auth status

stop oidc
check "with the provider down, a known key still works" with_token "$first" status
check "with the provider down, a certificate works" portolan status --mesh data
rotate_oidc_key
start_oidc "$oidc_port"
check "a sign-in works after the provider changed its key" sign_in bob timeout 60 portolan auth login
check "its token has the new key" test "$(key_id "$(stored access_token)")" != "$(key_id "$first")"
check "the earlier key works while it is published" with_token "$first" status
check "a user without a binding has no role" is_user bob '[]'
check "and is forbidden to read" exits_with 5 'lacks the permission' portolan config show
id_token=$(refresh "$(stored refresh_token)" | jq -er .id_token)
check "an ID token is refused" is_refused "$id_token"

check "the page's command lists sign-ins" env PORTOLAN_TOKEN="$first" bash -euc "$(block sh 'audit list')"
check "sign-ins are in the audit log" await is_audited user:corp:bob
check "refusals are in it with their reason" await is_audited 'token dashboards is revoked'
if grep -rlF -e "$first" -e "$(cat dashboards.token)" gateway.log data; then die "a token is in a log or in the data"; fi
echo "PASS no token is in a log or in the data directory"
