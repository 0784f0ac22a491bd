#!/usr/bin/env bash
# NVIDIA's Triton Inference Server on the CPU, with the models in conf/triton: `add` (batched) and `words` (streaming).
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/lib.sh"

port=18121
grpc_port=18122

# Only the wheel's server executable is used, and that needs only NumPy.
install_server() { venv triton --no-deps nvidia-pytriton==0.7.0 numpy==1.26.4; }
start_server() {
    local site version libdir triton
    { read -r site && read -r version && read -r libdir; } < <("$REAL_HOME/venv-triton/bin/python" -c \
        'import sysconfig as s; print(s.get_path("purelib"), s.get_python_version(), s.get_config_var("LIBDIR"), sep="\n")')
    triton=$site/pytriton/tritonserver
    # The Python backend expects its stub in its own folder. The wheel has one for each Python version, linked to libpython.
    ln -sf "$triton/python_backend_stubs/$version/triton_python_backend_stub" "$triton/backends/python/"
    # Triton writes bytecode next to the models, so it gets a copy.
    rm -rf "$MODELS/triton"
    cp -R "$PEERS/conf/triton" "$MODELS/triton"
    launch triton "$port" TRITON_SITE_PACKAGES="$site" LD_LIBRARY_PATH="$libdir" "$triton/bin/tritonserver" \
        --model-repository "$MODELS/triton" --backend-directory "$triton/backends" --cache-directory "$triton/caches" \
        --disable-auto-complete-config --http-address 127.0.0.1 --http-port "$port" --grpc-address 127.0.0.1 --grpc-port "$grpc_port" \
        --allow-metrics=false --backend-config python,shm-default-byte-size=4194304 --exit-timeout-secs 5
}
is_ready() { http_ok "http://127.0.0.1:$port/v2/health/ready"; }
main triton "$@"
