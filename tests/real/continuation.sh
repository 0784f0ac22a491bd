#!/usr/bin/env bash
# Runs tests/real/examples/continuation.md with llama.cpp, and kills the replica of a stream under each of the vendors' Python SDKs.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
# shellcheck source=tests/real/peers/llama.sh
source "$PEERS/llama.sh"
find_portolan
cd "$repository"

"$PEERS/llm.sh" install
install_llama
venv clients anthropic google-genai litellm langchain-openai aioquic curl_cffi 'tritonclient[http,grpc]' websockets 'httpx[http2]'
isolated PORTOLAN="$PORTOLAN" MODEL="$MODELS/smollm2-135m.gguf" OMP_NUM_THREADS=1 \
    "$REAL_HOME/venv-clients/bin/python" tests/real/continuation.py tests/real/examples/continuation.md
