#!/usr/bin/env bash
# OpenAI's Python client against llama.cpp's server, through a mesh, on the local, peer and relayed paths. It installs both
# on first use (see README.md). PORTOLAN names the executable. run.sh has the other real peers.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
find_portolan
create_work_directory

at_exit env LLM_NAME=llm-open "$PEERS/llm.sh" stop
at_exit env LLM_NAME=llm-keyed "$PEERS/llm.sh" stop
LLM_NAME=llm-open LLM_KEY='' "$PEERS/llm.sh" start
LLM_NAME=llm-keyed LLM_PORT=18104 "$PEERS/llm.sh" start
# shellcheck disable=SC2119 # The mesh has its defaults.
start_mesh
"$PORTOLAN" config apply -f "$repository/tests/real/models.yaml" --mesh "$work/data"

for path in eu:smollm2-135m ap:smollm2-135m us:smollm2-relayed; do
    echo "-- ${path#*:} at ${path%:*}"
    CA=$(mesh_info .ca) KEY=$(mesh_info .key) MODEL=${path#*:} BASE_URL=$(mesh_info ".nodes[] | select(.name == \"edge-${path%:*}\") | .url") \
        CHECKS_openai="models chat chat_raw_headers stream stream_left_early bad_key bad_request" \
        bash "$PEERS/clients/smoke.sh" openai
done
