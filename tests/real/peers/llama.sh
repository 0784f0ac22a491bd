# shellcheck shell=bash
# Sourced after lib.sh: llama.cpp's HTTP server.

install_llama() { from_conda llama-server 'llama.cpp=9222=cpu*'; }

# launch_llama NAME PORT API_KEY ARGUMENT...: an empty key turns authentication off.
launch_llama() {
    local name=$1 port=$2 key=$3
    shift 3
    # One thread by default: on a busy machine, several spinning threads are ten times slower than one.
    launch "$name" "$port" OMP_NUM_THREADS="${LLM_THREADS:-1}" llama-server --host 127.0.0.1 --port "$port" \
        --threads "${LLM_THREADS:-1}" --parallel 4 --metrics --offline --no-webui ${key:+--api-key "$key"} "$@"
}

# spawn_llama NAME PORT ARGUMENT...: starts a server with one slot that ends with the script, and waits until it is ready.
spawn_llama() {
    spawn "$1" OMP_NUM_THREADS="${LLM_THREADS:-1}" nice -n "$REAL_NICE" llama-server --host 127.0.0.1 --port "$2" \
        --threads "${LLM_THREADS:-1}" --parallel 1 --metrics --offline --no-webui "${@:3}"
    await_start "$1" http_ok "http://127.0.0.1:$2/health"
}
