# shellcheck shell=bash
# Sourced by llm.sh and embed.sh: llama.cpp's HTTP server.

install_llama() { from_conda llama-server 'llama.cpp=9222=cpu*'; }

# launch_llama NAME PORT API_KEY ARGUMENT...: an empty key turns authentication off.
launch_llama() {
    local name=$1 port=$2 key=$3
    shift 3
    # One thread by default: on a busy machine, several spinning threads are ten times slower than one.
    launch "$name" "$port" OMP_NUM_THREADS="${LLM_THREADS:-1}" llama-server --host 127.0.0.1 --port "$port" \
        --threads "${LLM_THREADS:-1}" --parallel 4 --metrics --offline --no-webui ${key:+--api-key "$key"} "$@"
}
