#!/usr/bin/env bash
# Real coding agents and agent SDKs against imitations of hosted providers, through a mesh. PORTOLAN names the executable.
#   run.sh [--jobs N] [--list] [--guardrails] [CELL...]
#                                          runs the matrix, or the cells that match patterns such as 'codex/*'
#   run.sh link [--record DIR] [CASE...]   counts the bytes that twenty turns send over a distant link
#   run.sh check                           tests the imitations
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/../peers/lib.sh"

here=$(dirname "$PEERS")/agents
node_agents=$REAL_HOME/node-agents
python=$REAL_HOME/venv-agents/bin/python

install() {
    venv agents openai-agents langchain langchain-openai openai anthropic google-genai botocore pyyaml pyjwt cryptography
    require_node
    from_npm "$node_agents" "$here/node/package.json"
    cp "$here"/node/* "$node_agents"
}

install
settings=(REAL_HOME="$REAL_HOME" PORTOLAN="$(realpath -m "${PORTOLAN:-target/debug/portolan}")")
if [ "${1:-}" = check ]; then
    offline "$python" "$here/test_imitations.py"
elif [ "${1:-}" = link ]; then
    command -v nft >/dev/null || die "install nftables (apt-get install nftables)"
    offline "${settings[@]}" OUTER_NETWORK="$(readlink /proc/self/ns/net)" "$python" "$here/link.py" "${@:2}"
else
    offline "${settings[@]}" "$python" "$here/matrix.py" "$@"
fi
