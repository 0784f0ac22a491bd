#!/usr/bin/env bash
# A current ClickHouse engine (chDB) behind servers/clickhouse_http.py.
# CLICKHOUSE_PASSWORD is the password of the user `default`. With CLICKHOUSE_FRESH=1 the server starts without data.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/lib.sh"

port=18171
data=$REAL_HOME/data-clickhouse

install_server() { venv chdb --no-deps chdb-core==26.9.0; }
start_server() {
    if [ -n "${CLICKHOUSE_FRESH:-}" ] && ! is_running clickhouse; then rm -rf "$data"; fi
    mkdir -p "$data"
    launch clickhouse "$port" "$REAL_HOME/venv-chdb/bin/python" "$PEERS/servers/clickhouse_http.py" "$port" "$data" "${CLICKHOUSE_PASSWORD:-}"
}
is_ready() { http_ok "http://127.0.0.1:$port/ping"; }
main clickhouse "$@"
