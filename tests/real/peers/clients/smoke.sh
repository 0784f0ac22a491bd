#!/usr/bin/env bash
# Runs third-party clients against the server at BASE_URL. Prints PASS or FAIL for each check, and exits with 1 if any failed.
#   smoke.sh GROUP...             openai anthropic gemini litellm langchain node http3 kserve ws dns
#   smoke.sh script FILE CHECK... runs other checks that use check.py and the openai package
#   smoke.sh install              installs every client
# CHECKS_openai="chat stream" limits a group to some checks, and SKIP="audio responses" leaves checks out of every group.
# check.py, kserve.py, ws.py and dns.sh describe the other variables.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/../lib.sh"

clients=$PEERS/clients
node_clients=$REAL_HOME/node-clients
failed=0

# The clients see only these variables of the caller's environment.
settings=(REAL_HOME="$REAL_HOME" PYTHONPATH="$clients")
for variable in BASE_URL KEY CA MODEL EMBED_MODEL AUDIO_MODEL GEMINI_MODEL GEMINI_API_VERSION AUDIO TIMEOUT TRACE \
    WHICH GRPC KEY_HEADER "${!WS_@}" "${!DNS_@}"; do
    [ -z "${!variable:-}" ] || settings+=("$variable=${!variable}")
done
[ -z "${CA:-}" ] || settings+=(SSL_CERT_FILE="$CA" REQUESTS_CA_BUNDLE="$CA" NODE_EXTRA_CA_CERTS="$CA")

# The openai package has its own environment, so that quick.sh does not install the other clients.
install_openai() { CONSTRAINTS=clients venv openai openai websockets; }
# shellcheck disable=SC2329 # Called as "install_$name".
install_clients() {
    venv clients anthropic google-genai litellm langchain-openai aioquic curl_cffi 'tritonclient[http,grpc]' websockets 'httpx[http2]'
}
install_node() {
    require_node
    from_npm "$node_clients" "$clients/node/package.json"
    cp "$clients"/node/* "$node_clients"
}
install_dns() {
    from_apt dig dnsutils
    from_apt kdig knot-dnsutils
}

# run_selected GROUP COMMAND...: reads names of checks from standard input, and runs the command with the selected ones.
run_selected() {
    local only=CHECKS_$1 name selected=()
    while read -r name; do
        if [[ " ${SKIP:-} " != *" $name "* && " ${!only:-$name} " == *" $name "* ]]; then selected+=("$name"); fi
    done
    [ "${#selected[@]}" = 0 ] || isolated "${settings[@]}" "${@:2}" "${selected[@]}" || failed=1
}
run_python() { # group, virtual environment, script
    "install_$2"
    run_selected "$1" "$REAL_HOME/venv-$2/bin/python" "$clients/$3" < <(sed -n '/^@check/{n;s/^def \([a-z0-9_]*\).*/\1/p}' "$clients/$3")
}
run_node() { # script
    run_selected node node "$node_clients/$1" < <(sed -nE 's/^  (async )?([a-z_]+)(\(\) \{|: \(\) =>).*/\2/p' "$clients/node/$1")
}

case ${1:?usage: smoke.sh GROUP... | script FILE CHECK... | install} in
install)
    for part in openai clients node dns; do "install_$part"; done
    exit
    ;;
script)
    install_openai
    isolated "${settings[@]}" "$REAL_HOME/venv-openai/bin/python" "${@:2}"
    exit
    ;;
esac
for group in "$@"; do
    case $group in
    openai) run_python openai openai openai_sdk.py ;;
    anthropic | gemini | litellm | langchain) run_python "$group" clients "${group}_sdk.py" ;;
    kserve | ws) run_python "$group" clients "$group.py" ;;
    http3) for library in aioquic curl; do run_python http3 clients "http3_$library.py"; done ;;
    node)
        install_node
        for library in openai anthropic gemini vercel-ai; do run_node "$library.mjs"; done
        ;;
    dns)
        install_dns
        isolated "${settings[@]}" bash "$clients/dns.sh" || failed=1
        ;;
    *) die "no such group: $group" ;;
    esac
done
exit "$failed"
