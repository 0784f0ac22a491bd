#!/usr/bin/env bash
# Seldon's MLServer (KServe V2 over REST and gRPC), with a scikit-learn model that is trained during installation.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/lib.sh"

port=18111

install_server() {
    venv mlserver mlserver==1.7.1 mlserver-sklearn==1.7.1
    [ -f "$MODELS/mlserver/iris/model-settings.json" ] ||
        isolated "$REAL_HOME/venv-mlserver/bin/python" "$PEERS/servers/train_iris.py" "$MODELS/mlserver/iris"
}
start_server() {
    # MLServer creates its working folders in the current directory.
    cd "$MODELS/mlserver" || exit
    launch mlserver "$port" MLSERVER_HOST=127.0.0.1 MLSERVER_HTTP_PORT="$port" MLSERVER_GRPC_PORT=18112 MLSERVER_METRICS_PORT=18113 \
        MLSERVER_PARALLEL_WORKERS=0 MLSERVER_ENVIRONMENTS_DIR="$REAL_HOME/data-mlserver" "$REAL_HOME/venv-mlserver/bin/mlserver" start .
}
is_ready() { http_ok "http://127.0.0.1:$port/v2/models/iris/ready"; }
main mlserver "$@"
