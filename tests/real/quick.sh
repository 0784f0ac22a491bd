#!/usr/bin/env bash
# OpenAI's Python client against llama.cpp's server, through a mesh, on the local, peer and relayed paths. It installs both
# on first use (see README.md). PORTOLAN names the executable. run.sh has the other real peers.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
peers=$PWD/tests/real/peers
portolan=${PORTOLAN:-target/debug/portolan}
data=$(mktemp -d)
mesh=

stop() {
    local status=$?
    if [ -n "$mesh" ] && kill -TERM "$mesh" 2>/dev/null; then wait "$mesh" || true; fi
    LLM_NAME=llm-open "$peers/llm.sh" stop &>/dev/null || true
    LLM_NAME=llm-keyed LLM_PORT=18104 "$peers/llm.sh" stop &>/dev/null || true
    if [ "$status" = 0 ]; then rm -rf "$data"; else echo "logs are kept in $data"; fi
}
trap stop EXIT

LLM_NAME=llm-open LLM_KEY='' "$peers/llm.sh" start
LLM_NAME=llm-keyed LLM_PORT=18104 "$peers/llm.sh" start
"$portolan" up --port 0 --data "$data/mesh" &>"$data/up.log" &
mesh=$!
until grep -q Ctrl-C "$data/up.log"; do
    kill -0 "$mesh"
    sleep 0.1
done
fact() { jq -r "$1" "$data/mesh/mesh.json"; }
"$portolan" apply -f tests/real/models.yaml --mesh "$data/mesh"

for path in eu:smollm2-135m ap:smollm2-135m us:smollm2-relayed; do
    echo "-- ${path#*:} at ${path%:*}"
    CA=$(fact .ca) KEY=$(fact .key) MODEL=${path#*:} BASE_URL=$(fact ".nodes[] | select(.name == \"edge-${path%:*}\") | .url") \
        CHECKS_openai="models chat chat_raw_headers stream stream_left_early bad_key bad_request" \
        bash "$peers/clients/smoke.sh" openai
done
