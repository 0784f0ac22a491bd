#!/usr/bin/env bash
# LiteLLM's proxy in front of llm.sh. It is the only server here that offers the Gemini API.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/lib.sh"

port=18141

install_server() { venv litellm 'litellm[proxy]==1.108.7'; }
start_server() {
    launch litellm "$port" "$REAL_HOME/venv-litellm/bin/litellm" --config "$PEERS/conf/litellm.yaml" \
        --host 127.0.0.1 --port "$port" --num_workers 1
}
is_ready() { http_ok "http://127.0.0.1:$port/health/liveliness"; }
main litellm "$@"
