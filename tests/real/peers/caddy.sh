#!/usr/bin/env bash
# Caddy as a reverse proxy with a self-signed certificate, in front of the HTTPS URL in CADDY_UPSTREAM.
# CADDY_UPSTREAM_CA is the upstream's CA file, and CADDY_UPSTREAM_VERSIONS the HTTP versions to use: "1.1 2" or "3".
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/lib.sh"

port=18151
data=$REAL_HOME/data-caddy

install_server() {
    from_conda caddy caddy=2.11.2
    from_apt openssl openssl
}
start_server() {
    mkdir -p "$data"
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=localhost \
        -addext subjectAltName=IP:127.0.0.1 -keyout "$data/key.pem" -out "$data/cert.pem" 2>"$LOG/openssl.log"
    # Caddy 2.11.2 ignores tls_trust_pool over HTTP/3 and uses the system's roots, which SSL_CERT_FILE replaces.
    launch caddy "$port" SSL_CERT_FILE="${CADDY_UPSTREAM_CA:?}" \
        XDG_DATA_HOME="$data" XDG_CONFIG_HOME="$data" CADDY_PORT="$port" CADDY_DATA="$data" \
        CADDY_UPSTREAM="${CADDY_UPSTREAM:?}" CADDY_UPSTREAM_CA="${CADDY_UPSTREAM_CA:?}" \
        CADDY_UPSTREAM_VERSIONS="${CADDY_UPSTREAM_VERSIONS:-1.1 2}" caddy run --config "$PEERS/conf/Caddyfile" --adapter caddyfile
}
is_ready() { http_ok --cacert "$data/cert.pem" "https://127.0.0.1:$port/caddy/ready"; }
main caddy "$@"
