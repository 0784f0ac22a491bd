#!/usr/bin/env bash
# An embedding model: all-MiniLM-L6-v2 on llama.cpp's server. An empty EMBED_KEY turns authentication off.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/lib.sh"
# shellcheck source=tests/real/peers/llama.sh
source "$PEERS/llama.sh"

port=18102

install_server() {
    install_llama
    from_hub all-minilm-l6-v2 sentence-transformers/all-MiniLM-L6-v2 1110a243fdf4706b3f48f1d95db1a4f5529b4d41
}
start_server() {
    launch_llama embed "$port" "${EMBED_KEY-sk-real-embed}" --model "$MODELS/all-minilm-l6-v2.gguf" --alias all-minilm-l6-v2 \
        --embeddings --ctx-size 2048 --batch-size 512 --ubatch-size 512
}
is_ready() { http_ok "http://127.0.0.1:$port/health"; }
main embed "$@"
