#!/usr/bin/env bash
# The MCP gateway of a real mesh with the official Python client, the reference server and the conformance suite.
# Usage: mcp.sh [install | PART...], where a part is clients, conformance, budget or identity.
#        mcp.sh differential [CLIENT | SERVER]...
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
cd "$repository"

CONSTRAINTS=agents venv mcp mcp==2.4.1
venv mcp-old mcp==1.20.0 pydantic==2.12.3
venv mcp-bridge mcp-proxy==0.13.0 mcp-server-time==2026.10.10 mcp==1.30.0
from_apt ip iproute2
require_node
packages=$REAL_HOME/node-mcp
from_npm "$packages" tests/real/mcp/package.json
cp tests/real/mcp/*.mjs "$packages"
[ "${1:-}" != install ] || exit 0

find_portolan
script=acceptance.py
if [ "${1:-}" = differential ]; then script=differential.py && shift; fi
ulimit -n "$(ulimit -Hn)"
# The reference server listens on every address, so everything runs in a network namespace that has only loopback.
isolated unshare --map-root-user --net sh -c 'ip link set lo up && exec "$@"' sh \
    "$REAL_HOME/venv-mcp/bin/python" "tests/real/mcp/$script" "$PORTOLAN" "$packages/node_modules" "$@"
