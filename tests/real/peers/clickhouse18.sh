#!/usr/bin/env bash
# Debian's ClickHouse server, version 18.16. It is old, but unlike clickhouse.sh it has ClickHouse's own HTTP layer.
# CLICKHOUSE18_PASSWORD is the password of the user `default`.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/lib.sh"

port=18172
data=$REAL_HOME/data-clickhouse18

install_server() { from_apt clickhouse-server clickhouse-server; }
start_server() {
    mkdir -p "$data"/{data,tmp,formats}
    cat >"$data/config.xml" <<XML
<yandex>
<logger><level>warning</level><console>1</console></logger>
<listen_host>127.0.0.1</listen_host><http_port>$port</http_port><tcp_port>18173</tcp_port>
<path>$data/data/</path><tmp_path>$data/tmp/</tmp_path><format_schema_path>$data/formats/</format_schema_path>
<mark_cache_size>67108864</mark_cache_size><users_config>users.xml</users_config>
<default_profile>default</default_profile><default_database>default</default_database>
</yandex>
XML
    cat >"$data/users.xml" <<XML
<yandex>
<profiles><default><max_memory_usage>1000000000</max_memory_usage></default></profiles>
<users><default><password>${CLICKHOUSE18_PASSWORD:-}</password><networks><ip>127.0.0.1</ip></networks><profile>default</profile><quota>default</quota></default></users>
<quotas><default></default></quotas>
</yandex>
XML
    launch clickhouse18 "$port" clickhouse-server --config-file="$data/config.xml"
}
is_ready() { http_ok "http://127.0.0.1:$port/ping"; }
main clickhouse18 "$@"
