#!/usr/bin/env bash
# The process driver starts llama.cpp in one region, moves it to another and swaps its version, while callers of three regions ask
# without a pause. No call may fail.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
kit=$PWD/tests/real/peers
[ -n "${PORTOLAN:-}" ] || cargo build -p portolan --locked --quiet
portolan=${PORTOLAN:-$PWD/${CARGO_TARGET_DIR:-target}/debug/portolan}
data=$(mktemp -d)
started=()
declare -A ports=([eu]=18160 [us]=18170)
stop() {
    local code=$?
    touch "$data/enough"
    for pid in "${started[@]}"; do kill -TERM "$pid" 2>/dev/null && wait "$pid" || true; done
    for port in "${ports[@]}"; do for next in 0 1; do LLM_NAME=llm-$((port + next)) "$kit/llm.sh" stop >/dev/null 2>&1 || true; done; done
    if [ "$code" = 0 ]; then rm -rf "$data"; else echo "logs are kept in $data"; fi
}
trap stop EXIT

comes() { # label, command
    local end=$((SECONDS + 60))
    until "${@:2}" >/dev/null; do
        [ "$SECONDS" -lt "$end" ] || { echo "FAIL $1" && exit 1; }
        sleep 0.1
    done
    echo "PASS $1"
}
operate() { "$portolan" "$@" --mesh "$data/mesh"; }
edge() { jq -r ".nodes[] | select(.name == \"edge-$1\") | .$2" "$data/mesh/mesh.json"; }
shows() { operate "${@:2}" --json | jq -e "$1"; }
runs() { shows "[.fleets | to_entries[] | .key + \" \" + .value.replicas[].version] == [\"$1\"]" placement status; }
# The speed is overstated, so that one replica is enough whatever the machine.
place() {
    operate config apply -f - >/dev/null <<YAML
models:
  - name: smol
    price: {input: 0, output: 0}
    context: 2048
    serving:
      metrics_path: /metrics
      speed: {first_token_ms: 100, prefill_tokens_per_s: 5000, decode_tokens_per_s: 100, slots: 8}
      placement: {weights_gb: 1, load_s: 10, regions: [$1], version: $2}
YAML
    timeout 120 "$portolan" models placement apply --mesh "$data/mesh"
}
ask() { # region, whether as a stream, tokens
    curl -sS -m 60 "$(edge "$1" plain)/v1/chat/completions" -H "authorization: Bearer $(jq -r .key "$data/mesh/mesh.json")" -H content-type:application/json \
        -d '{"model": "smol", "messages": [{"role": "user", "content": "Count to fifty."}], "temperature": 0, "stream": '"$2"', "max_tokens": '"$3}" >"$data/$1.answer" &&
        grep -q '"finish_reason": *"' "$data/$1.answer" && ! grep -q '"error"' "$data/$1.answer"
}
load() { until [ -e "$data/enough" ]; do if ask "$@"; then echo ok; else echo "failed $(tail -c 300 "$data/$1.answer")"; fi; done >>"$data/calls"; }

echo "-- a model moves between regions"
"$kit/llm.sh" install
"$portolan" up --port 0 --data "$data/mesh" >"$data/up.log" 2>&1 &
started=($!)
comes "a mesh" grep -qs Ctrl-C "$data/up.log"
for region in eu us; do
    kill -TERM "$(edge $region pid)"
    comes "edge-$region stops" grep -q "edge-$region died" "$data/up.log"
    cat "$(edge $region config)" - >"$data/$region.toml" <<TOML
[placement]
gpu_gb = 1
first_port = ${ports[$region]}
nodes = [{ name = "here", gpus = 2 }]
process.start = ["env", "LLM_NAME=llm-{{port}}", "LLM_PORT={{port}}", "LLM_ALIAS={{model}}", "LLM_KEY=", "$kit/llm.sh", "start"]
process.stop = ["env", "LLM_NAME=llm-{{port}}", "$kit/llm.sh", "stop"]
TOML
    "$portolan" edge --config "$data/$region.toml" >"$data/$region.log" 2>&1 &
    started=($! "${started[@]}")
done
comes "two drivers" shows '.fleets | length == 2' placement status
comes "their regions are back" shows '.sites.eu.state == "up" and .sites.us.state == "up"' regions
place eu v1
for region in eu us ap; do comes "a first answer in $region" ask $region false 2; done
callers=()
load eu true 40 & callers+=($!)
load us false 4 & callers+=($!)
load ap true 4 & callers+=($!)
place us v1
comes "it runs in us alone" runs "us v1"
place us v2
comes "its version is swapped" runs "us v2"
touch "$data/enough"
wait "${callers[@]}"
if grep -v '^ok$' "$data/calls"; then echo "FAIL calls failed" && exit 1; fi
comes "$(wc -l <"$data/calls") calls, none failed" test -s "$data/calls"
comes "the first server is gone" bash -c "! curl -s http://127.0.0.1:${ports[eu]}/health"

comes "it is idle" shows '.models.smol.regions.us.calls == 0' regions
curl -s "$(operate models placement status --json | jq -r '.fleets.us.replicas[0].url')/completion" -d '{"prompt": "One", "n_predict": 1500, "ignore_eos": true}' >/dev/null &
started=($! "${started[@]}")
comes "a call behind the gateway's back shows by llama.cpp's metrics" shows '.models.smol.regions.us.calls == 1' regions
