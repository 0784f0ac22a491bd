#!/usr/bin/env bash
# Runs one test of the folder `identity`, in a network namespace that has only loopback. It needs root.
#   providers   sign-in in Chromium at oidc-provider and Glewlwyd, with their default token settings
#   personal    personal keys on three edges, with oidc-provider, Chromium, Claude Code and Codex
#   proxy       every auxiliary HTTP call, from a namespace whose only way out is Squid
#   kubernetes  tokens of service accounts, with the keys of a real API server
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
# shellcheck source=tests/real/peers/oidc.sh
source "$PEERS/oidc.sh"
find_portolan
variables=("PORTOLAN=$PORTOLAN")
from_apt ip iproute2
require_node

case ${1:-} in
providers | personal)
    install_oidc
    cp "$PEERS/oidc/standard.mjs" "$OIDC_DIR"
    if [ "$1" = personal ]; then
        from_npm "$REAL_HOME/node-agents" "$PEERS/../agents/node/package.json"
        variables+=("AGENTS=$REAL_HOME/node-agents/node_modules" "SCREENSHOTS=${SCREENSHOTS:-}")
    else
        command -v glewlwyd >/dev/null || debconf-set-selections <<<'glewlwyd glewlwyd/config_type select No configuration'
        from_apt glewlwyd glewlwyd dbconfig-no-thanks
        from_apt sqlite3 sqlite3
    fi
    tools=$("$repository/tests/console/run.sh" tools | tail -n 1)
    variables+=("OIDC_DIR=$OIDC_DIR" "CONSOLE_TOOLS=$tools" "CHROMIUM=${CHROMIUM:-/usr/bin/chromium}")
    ;;
proxy) from_apt squid squid ;;
kubernetes)
    PATH=$PATH:$REAL_HOME/conda-kubernetes/bin
    from_conda kube-apiserver kubernetes-server
    from_conda etcd etcd
    ;;
*) die "usage: $0 providers|personal|proxy|kubernetes" ;;
esac
isolated "${variables[@]}" unshare --net sh -c 'ip link set lo up && exec "$@"' sh node "$PEERS/../identity/$1.mjs"
