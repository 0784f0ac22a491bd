#!/usr/bin/env bash
# Every real client against every real server that has its capability, by each path: from the server's own region, through a peer
# region, and relayed by central. Ends with a table of the results.
#   matrix.sh [quick | full [BACKEND...]]
# `quick` leaves out the heavy servers and clients, and the paths take turns.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
kit=$PWD/tests/real/peers
mode=${1:-quick}
backends="chat messages responses mapping embed stt triton-rest triton-grpc triton-chat own"
chatters="openai anthropic gemini ws"
servers="llm embed stt triton"
if [ "$mode" = full ]; then
    backends="$backends litellm-chat litellm-gemini mlserver-rest mlserver-grpc"
    chatters="$chatters litellm langchain node http3"
    servers="$servers mlserver litellm"
fi
[ $# -le 1 ] || backends=${*:2}
[ -n "${PORTOLAN:-}" ] || cargo build -p portolan --locked --quiet
portolan=${PORTOLAN:-$PWD/${CARGO_TARGET_DIR:-target}/debug/portolan}
home=${REAL_HOME:-$HOME/.cache/portolan/peers}
data=$(mktemp -d)
pids=()
failed=0
stop() {
    for pid in "${pids[@]}"; do kill -TERM "$pid" 2>/dev/null && wait "$pid" || true; done
    for server in $servers; do "$kit/$server.sh" stop >/dev/null 2>&1 || true; done
    if [ "$failed" = 0 ]; then rm -rf "$data"; else echo "logs are kept in $data"; fi
}
trap stop EXIT
set -E && trap 'failed=1; echo "FAIL the matrix, at line $LINENO" >&2' ERR

for server in $servers; do LLM_KEY='' EMBED_KEY='' STT_KEY='' "$kit/$server.sh" start; done
# shellcheck source=/dev/null
(unset pids && . "$kit/lib.sh" && venv transports pyzmq==27.1.0 msgpack==1.1.2 websockets==17.4)
bash "$kit/clients/smoke.sh" install
mkfifo "$data/ports" "$data/out"
"$home/venv-transports/bin/python" tests/real/own_servers.py >"$data/ports" 2>"$data/own.log" &
pids+=($!)
read -r http ws tcp zmq <"$data/ports"
"$portolan" up --port 0 --data "$data/mesh" >"$data/out" 2>"$data/up.log" &
pids+=($!)
exec 3<"$data/out"
while IFS= read -r line <&3; do case $line in *Ctrl-C*) break ;; esac; done
cat <&3 >/dev/null &
fact() { jq -r "$1" "$data/mesh/mesh.json"; }
operate() { "$portolan" "$@" --admin "$(fact '.admin | join(",")')" --credentials "$(fact .operator)"; }
CA=$(fact .ca) KEY=$(fact .key)
export CA KEY

# Serves a model by the path in force, and waits until every edge has it.
serve() { # name, dialect, url, further fields
    marks=$((marks + 1))
    local by="replicas: [{name: one, region: eu, url: \"$3\"}]"
    [ "$path" != central ] || by="provider: of-$marks"
    cat >"$data/model.yaml" <<END
providers: [{name: of-$marks, dialect: $2, base_url: "$3"}]
models:
  - {name: $1, dialect: $2, $by, ${4//$'\n'/ }}
  - {name: mark-$marks, dialect: $2, $by, ${4//$'\n'/ }}
END
    operate config apply -f "$data/model.yaml" >/dev/null
    for url in $(fact '.nodes[].plain // empty'); do
        curl -sf -o /dev/null --retry 20 --retry-all-errors --retry-delay 1 -H "authorization: Bearer $KEY" "$url/v1/models/mark-$marks"
    done
}
noted() { # client, then the command
    "${@:2}" 2>&1 | sed "s/^\(PASS\|FAIL\) /\1 $backend $path $1 /" | tee -a "$data/results" || failed=1
}
smoke() { # groups, then variables
    for group in $1; do noted "$group" env "${@:2}" bash "$kit/clients/smoke.sh" "$group"; done
}
own() { noted openai bash "$kit/clients/smoke.sh" script tests/real/own_checks.py "$@"; }
text='price: {input: 0.1, output: 0.3}, context: 2048, output_cap: 512'
converse() { # dialect, url, further fields, checks that it cannot serve
    serve smollm2-135m "$1" "$2" "$text, ${3:-}"
    smoke "$chatters" GEMINI_MODEL=smollm2-135m SKIP="embeddings audio audio_stream ${4:-}" WS_PATH=/v1/chat/completions WS_WANT=3 \
        WS_SEND='[{"model":"smollm2-135m","max_tokens":8,"temperature":0,"messages":[{"role":"user","content":"Say hello."}]}]'
}
tensors() { # server, checks that it cannot serve
    smoke kserve WHICH="$1" GRPC="${BASE_URL#https://}" KEY_HEADER=authorization SKIP="${2:-}"
}
llm=http://127.0.0.1:18101
by_call='price: {input: 0, call: 0.0001}'
sum='schema: {inputs: [{name: A, datatype: FP32, shape: [-1, -1]}, {name: B, datatype: FP32, shape: [-1, -1]}],
    outputs: [{name: SUM, datatype: FP32, shape: [-1, -1]}]}'
litellm='request: {headers: {x-litellm-api-key: "Bearer sk-real-litellm"}}'
said='text: /content, finish: /stop_type, input_tokens: /tokens_evaluated, output_tokens: /tokens_predicted'
rpc='call: {method: say, params: {turns: "{{messages}}", most: "{{max_tokens}}", drip: "{{stream}}"}}, finish: {eos: stop},
    answer: {text: /result/text, finish: /result/why, input_tokens: /result/read, output_tokens: /result/wrote}'
drips='stream: {framing: messages, text: /params/text, finish: /result/why, input_tokens: /result/read, output_tokens: /result/wrote}'

check() {
    case $backend in
    chat)
        converse openai $llm 'operations: [chat, completions]'
        own completions batch
        ;;
    # At these two doors llama.cpp passes over a schema, also when it is asked directly.
    messages) converse anthropic $llm '' 'json_schema object' ;;
    responses) converse responses $llm '' 'json_schema object' ;;
    # llama.cpp's own API, which is nobody's standard.
    mapping) converse mapped $llm 'request: {chat_path: /completion}, mapping: {turn: "<|im_start|>{{role}}\n{{text}}<|im_end|>\n",
        call: {prompt: "{{prompt}}<|im_start|>assistant\n", n_predict: "{{max_tokens}}", temperature: "{{temperature}}", stream: "{{stream}}"},
        answer: {'"$said"'}, stream: {framing: sse, '"$said"'}, finish: {eos: stop, word: stop, limit: length}}' \
        'tools tools_stream tools_json_schema json_schema object' ;;
    litellm-chat) converse openai http://127.0.0.1:18141 "$litellm" ;;
    # LiteLLM loses `parametersJsonSchema`, which passes to it as the caller wrote it.
    litellm-gemini) converse gemini http://127.0.0.1:18141 "upstream_model: gemini-local, $litellm" tools_json_schema ;;
    embed)
        serve all-minilm-l6-v2 openai http://127.0.0.1:18102 'operations: [embeddings], price: {input: 0.01}'
        smoke "$([ "$mode" = full ] && echo openai litellm langchain node || echo openai)" CHECKS_{openai,litellm,langchain,node}=embeddings
        ;;
    stt)
        serve pocketsphinx-en-us openai http://127.0.0.1:18131 'operations: [transcriptions, translations], price: {input: 100},
            audio: {tokens_per_s: 1, least_kbps: 16}, schema: {wav: {sample: s16, channels: 1}}'
        smoke openai CHECKS_openai='audio audio_stream'
        own float_stereo
        ;;
    # Triton serves no decoupled model over REST `infer`.
    triton-rest) serve add triton http://127.0.0.1:18121 "$by_call, $sum" && tensors triton grpc_stream ;;
    triton-grpc)
        serve add triton-grpc grpc://127.0.0.1:18122 "$by_call, $sum"
        serve words triton-grpc grpc://127.0.0.1:18122 "$by_call"
        tensors triton
        ;;
    triton-chat)
        serve decoupled mapped grpc://127.0.0.1:18122 "$text, preset: triton-decoupled, upstream_model: words"
        serve generated mapped http://127.0.0.1:18121 "$text, preset: triton-generate, upstream_model: words,
            mapping: {call: {stream: null}, stream: {always: true}}"
        own triton_chat
        ;;
    mlserver-rest) serve iris kserve http://127.0.0.1:18111 "$by_call" && tensors mlserver ;;
    mlserver-grpc) serve iris kserve-grpc grpc://127.0.0.1:18112 "$by_call" && tensors mlserver ;;
    own)
        serve by-ws mapped "ws://127.0.0.1:$ws" "$text, preset: json-rpc, request: {chat_path: /rpc}, mapping: {$rpc, $drips}"
        serve by-tcp mapped "tcp://127.0.0.1:$tcp" "$text, preset: json-rpc, mapping: {$rpc, $drips, encoding: msgpack}"
        serve by-zmq mapped "zmq://127.0.0.1:$zmq" "$text, preset: json-rpc, mapping: {$rpc}"
        serve by-http mapped "http://127.0.0.1:$http" "$text, preset: json-rpc, request: {chat_path: /rpc}, mapping: {$rpc, encoding: msgpack}"
        serve live openai "http://127.0.0.1:$ws" "$text, operations: [realtime]"
        serve media openai "http://127.0.0.1:$http" "$by_call, operations: [images, image_edits, speech, moderations]"
        own transports realtime media
        ;;
    *) echo "no such backend: $backend" && failed=1 ;;
    esac
}

paths=(local peer central) marks=0 turn=0
for backend in $backends; do
    [ "$mode" = full ] && mine=${PATHS:-${paths[*]}} || mine=${paths[$((turn++ % 3))]}
    for path in $mine; do
        BASE_URL=$(fact ".nodes[] | select(.role == \"edge\" and .region == \"$([ "$path" = local ] && echo eu || echo ap)\") | .url")
        export BASE_URL
        check
    done
done
operate budgets ledger check >/dev/null || { echo "FAIL the ledger does not balance" && failed=1; }

echo "| backend | path | checks passed, of those run |"
awk '/^(PASS|FAIL) / {
        row = $2 " | " $3
        if (!(row in clients)) rows[++n] = row
        if (!all[row, $4]++) clients[row] = clients[row] " " $4
        passed[row, $4] += $1 == "PASS"
    }
    END { for (i = 1; i <= n; i++) {
        printf "| %s |", rows[i]
        count = split(clients[rows[i]], names)
        for (j = 1; j <= count; j++) printf " %s %d/%d", names[j], passed[rows[i], names[j]], all[rows[i], names[j]]
        print " |"
    } }' "$data/results"
exit "$failed"
