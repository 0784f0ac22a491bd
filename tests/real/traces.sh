#!/usr/bin/env bash
# Traces of `portolan up` at a real OTLP collector (rotel), behind a Caddy that terminates TLS and demands a bearer token.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
find_portolan
from_conda caddy caddy=2.11.2
from_apt openssl openssl
from_apt jq jq

enter_work_directory
port=''
free_ports port

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=collector -keyout key.pem \
    -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE -out cert.pem 2>openssl.log
cat >Caddyfile <<CADDY
{
    admin off
    auto_https off
    default_bind 127.0.0.1
}
:$port {
    tls cert.pem key.pem
    @anonymous not header Authorization "Bearer sesame"
    respond @anonymous 401
    reverse_proxy /opentelemetry.* h2c://127.0.0.1:18191
    reverse_proxy 127.0.0.1:18192
}
CADDY
at_exit "$PEERS/otlp.sh" stop
"$PEERS/otlp.sh" start
spawn caddy caddy run --config Caddyfile --adapter caddyfile
await_start caddy is_listening "$port"

start() { # the collector's token, further variables
    [ -z "${edge:-}" ] || { stop mesh && check "the mesh stops cleanly" equals "$exit_status" 0; }
    start_mesh SSL_CERT_FILE="$work/cert.pem" OTEL_EXPORTER_OTLP_HEADERS="authorization=Bearer%20$1" "${@:2}" --traces "https://127.0.0.1:$port"
    edge=$(mesh_info '.nodes[] | select(.name == "edge-eu") | .plain')
}
# Sends a request as part of the trace with this number, and prints its status.
send() { # number, model, stream
    curl -sS --noproxy '*' -o /dev/null -w '%{http_code}' "$edge/v1/chat/completions" -H 'content-type: application/json' \
        -H "authorization: Bearer $(mesh_info .key)" -H "traceparent: 00-$(trace_id "$1")-00f067aa0ba902b7-01" \
        -d "{\"model\":\"$2\",\"stream\":$3,\"max_tokens\":4,\"messages\":[{\"role\":\"user\",\"content\":\"A private question\"}]}"
}
trace_id() { printf '4bf92f3577b34da6a3ce929d0e0e%04d' "$1"; }
# What the collector logged of the span with this name.
span() { # number, name
    "$PEERS/otlp.sh" seen | awk -v trace="$(trace_id "$1")" -v wanted="$2" '
        $1 == "Trace" { ours = $NF == trace; named = 0 }
        ours && $1 == "Name" { name = $0; sub(/^[^:]*: */, "", name); named = name == wanted }
        named'
}
has() { # number, name, pattern...
    local text pattern
    text=$(span "$1" "$2")
    for pattern in "${@:3}"; do grep -qE -- "$pattern" <<<"$text" || return 1; done
}
is_positive() { curl -sS --noproxy '*' "$edge/metrics" | grep -E "^$1 [1-9]" >/dev/null; }
lacks() { ! grep -rq "$@"; }

start sesame
generation=('gen_ai.operation.name.*chat' 'gen_ai.provider.name.*openai' 'gen_ai.response.id.*chatcmpl' gen_ai.response.model
    'gen_ai.response.finish_reasons.*length' gen_ai.usage.input_tokens 'gen_ai.usage.output_tokens.*4' 'server.address.*127.0.0.1')
check "requests succeed" [ "$(send 1 demo-small false) $(send 2 demo-large true) $(send 3 absent false)" = "200 200 404" ]
check "a replica's span has the GenAI attributes" await has 1 "chat demo-small" "${generation[@]}"
check "a relayed stream's span has them too" await has 2 "chat demo-large" "${generation[@]}" time_to_first_chunk 'portolan.provider.*demo'
check "a rejection has its error type" await has 3 chat 'error.type.*model_not_found'
check "the edge counts exported spans" await is_positive portolan_spans_exported_total
check "no span has the prompt" lacks "private question" "$LOG/otlp.log"

start sesame OTEL_EXPORTER_OTLP_PROTOCOL=grpc OTEL_SERVICE_NAME=llm-gateway
check "a request succeeds with gRPC" [ "$(send 5 demo-large true)" = 200 ]
check "central's span arrives over gRPC" await has 5 "chat demo-large" "${generation[@]}"
check "the edge's span has the billed usage" await has 5 chat portolan.usage.input_tokens
check "it lacks the reported usage" lacks gen_ai.usage <(span 5 chat)
check "the service has the name from the environment" grep -q 'service.name.*llm-gateway' "$LOG/otlp.log"
check "the edge counts spans exported over gRPC" await is_positive portolan_spans_exported_total

start wrong-token
check "a collector that refuses does not fail a request" [ "$(send 4 demo-small false)" = 200 ]
check "its spans count as dropped" await is_positive portolan_spans_dropped_total
check "the log has the status" await grep -rq "status 401" data/logs
check "the log lacks the tokens" lacks -e wrong-token -e sesame data/logs
