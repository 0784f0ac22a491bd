#!/usr/bin/env bash
# Runs tests/real/examples/speech.md with Triton, PocketSphinx, llama.cpp's embeddings and OpenAI's Python SDK, on free ports.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
# shellcheck source=tests/real/peers/llama.sh
source "$PEERS/llama.sh"
find_portolan
cd "$repository"

for peer in triton stt embed; do "$PEERS/$peer.sh" install; done
install_llama
from_apt lame lame
venv clients anthropic google-genai litellm langchain-openai aioquic curl_cffi 'tritonclient[http,grpc]' websockets 'httpx[http2]'

setting() { "$REAL_HOME/venv-$1/bin/python" -c "import sysconfig as s; print(s.$2)"; }
site=$(setting triton 'get_path("purelib")')
triton=$site/pytriton/tritonserver
ln -sf "$triton/python_backend_stubs/$(setting triton 'get_python_version()')/triton_python_backend_stub" "$triton/backends/python/"
isolated PORTOLAN="$PORTOLAN" EMBEDDINGS="$MODELS/all-minilm-l6-v2.gguf" OMP_NUM_THREADS=1 TRITON="$triton" \
    TRITON_SITE_PACKAGES="$site:$(setting stt 'get_path("purelib")')" LD_LIBRARY_PATH="$(setting triton 'get_config_var("LIBDIR")')" \
    "$REAL_HOME/venv-clients/bin/python" tests/real/speech.py tests/real/examples/speech.md "$PEERS/conf/triton-speech"
