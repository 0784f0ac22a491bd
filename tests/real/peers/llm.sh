#!/usr/bin/env bash
# A chat model: SmolLM2-135M-Instruct on llama.cpp's server, with 4 slots of 2,048 tokens.
# A different LLM_NAME and LLM_PORT start a second instance. An empty LLM_KEY turns authentication off.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/lib.sh"
# shellcheck source=tests/real/peers/llama.sh
source "$PEERS/llama.sh"

name=${LLM_NAME:-llm}
port=${LLM_PORT:-18101}

install_server() {
    install_llama
    from_hub smollm2-135m HuggingFaceTB/SmolLM2-135M-Instruct 12fd25f77366fa6b3b4b768ec3050bf629380bac
}
start_server() {
    launch_llama "$name" "$port" "${LLM_KEY-sk-real-llm}" --model "$MODELS/smollm2-135m.gguf" --alias "${LLM_ALIAS:-smollm2-135m}" \
        --ctx-size 8192 --jinja --chat-template-file "$PEERS/conf/chatml-tools.jinja"
}
is_ready() { http_ok "http://127.0.0.1:$port/health"; }
main "$name" "$@"
