#!/usr/bin/env bash
# rotel, an OpenTelemetry collector. It logs everything that it receives, and `otlp.sh seen` prints that log.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/lib.sh"

port=18192
grpc_port=18191

install_server() { venv rotel --no-deps rotel==0.0.1a15; }
start_server() {
    local agent
    agent=$(find "$REAL_HOME/venv-rotel" -name 'rotel-agent*' -type f -print -quit)
    chmod +x "$agent"
    launch otlp "$port" "$agent" start --otlp-grpc-endpoint "127.0.0.1:$grpc_port" --otlp-http-endpoint "127.0.0.1:$port" \
        --exporter blackhole --debug-log traces --debug-log-verbosity detailed --pid-file "$RUN/rotel.pid"
}
is_ready() { is_listening "$port" && is_listening "$grpc_port"; }
if [ "${1:-}" = seen ]; then cat "$LOG/otlp.log"; else main otlp "$@"; fi
