# shellcheck shell=bash
# Sourced after lib.sh: installs, starts and stops the OpenID Connect provider of oidc/provider.mjs.
# Its signing keys and its log are oidc-keys.json and oidc.log in the current directory.

OIDC_DIR=$REAL_HOME/node-oidc
oidc_pid=''

install_oidc() {
    from_conda node nodejs=22
    mkdir -p "$OIDC_DIR"
    if ! cmp -s "$PEERS/oidc/package.json" "$OIDC_DIR/installed"; then
        say "installing with npm: oidc-provider"
        cp "$PEERS/oidc/package.json" "$OIDC_DIR"
        (cd "$OIDC_DIR" && nice -n "$REAL_NICE" npm install --silent --ignore-scripts --no-audit --no-fund >&2)
        cp "$PEERS/oidc/package.json" "$OIDC_DIR/installed"
    fi
    cp "$PEERS/oidc/provider.mjs" "$OIDC_DIR"
}

start_oidc() { # port
    local deadline=$((SECONDS + REAL_WAIT))
    env -i HOME="$REAL_HOME/home" PATH="$PATH" DO_NOT_TRACK=1 node "$OIDC_DIR/provider.mjs" "$1" oidc-keys.json &>>oidc.log &
    oidc_pid=$!
    until http_ok "http://127.0.0.1:$1/.well-known/openid-configuration" 2>/dev/null; do
        if ! kill -0 "$oidc_pid" 2>/dev/null || [ "$SECONDS" -ge "$deadline" ]; then die "oidc-provider did not start; see $PWD/oidc.log"; fi
        sleep 0.1
    done
}

stop_oidc() {
    [ -z "$oidc_pid" ] || { kill -TERM "$oidc_pid" 2>/dev/null && wait "$oidc_pid"; } || true
    oidc_pid=''
}

# Adds a key, which the provider signs with from its next start.
rotate_oidc_key() { isolated node "$OIDC_DIR/provider.mjs" --rotate oidc-keys.json; }
