# shellcheck shell=bash
# Sourced after lib.sh: installs the OpenID Connect provider of oidc/provider.mjs, and starts it as the process `oidc`.
# Its signing keys and its log are oidc-keys.json and oidc.log in the work directory, which must be the current one.

OIDC_DIR=$REAL_HOME/node-oidc

install_oidc() {
    require_node
    from_npm "$OIDC_DIR" "$PEERS/oidc/package.json"
    cp "$PEERS/oidc/provider.mjs" "$OIDC_DIR"
}

start_oidc() { # port
    spawn oidc node "$OIDC_DIR/provider.mjs" "$1" oidc-keys.json
    await_start oidc http_ok "http://127.0.0.1:$1/.well-known/openid-configuration"
}

# Adds a key, which the provider signs with from its next start.
rotate_oidc_key() { isolated node "$OIDC_DIR/provider.mjs" --rotate oidc-keys.json; }
