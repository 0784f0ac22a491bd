# shellcheck shell=bash
# Sourced by the installation tests. Each builds something in $work, and tries it in namespaces that have only loopback.
# shellcheck source=tests/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../lib.sh"
export OPENAI_API_KEY=a-provider-key-for-this-test PORTOLAN_KEY=a-client-key-for-this-test-only
[ "$(id -u)" = 0 ] || { echo "SKIPPED: the namespaces of this test need root" && exit 0; }

# Creates a work directory that other users can read, with the provider's certificate.
prepare_work_directory() {
    create_work_directory
    chmod 755 "$work"
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=provider.test \
        -addext subjectAltName=DNS:provider.test -addext basicConstraints=CA:FALSE \
        -keyout "$work/provider.key" -out "$work/provider.pem" 2>/dev/null
}

# Runs the script again as `SCRIPT --inside WORK ARGUMENT...`. Its processes and mounts end with it.
isolate() {
    env -i PATH="$PATH" HOME="$HOME" ${PORTOLAN:+"PORTOLAN=$PORTOLAN"} ${REAL_HOME:+"REAL_HOME=$REAL_HOME"} \
        unshare --net --pid --fork --kill-child --mount-proc "$0" --inside "$work" "$@"
}

# The first step inside the namespaces.
start_provider() {
    cd "$work" || exit
    ip link set lo up
    python3 "$repository/tests/real/install/provider.py" "$OPENAI_API_KEY" provider.{pem,key} 2>>provider.log &
    await curl -fsS http://127.0.0.1:8000/
}

# Points the provider of the configuration file $1 at the base URL $2.
redirect_provider() {
    sed -i "s|preset: openai,|& base_url: \"$2\",|" "$1"
    grep -qF "$2" "$1"
}

# Sends a request through the gateway, and checks with the operator command "$@" that the budget was charged for it.
serves() {
    await curl -fsS http://127.0.0.1:8080/readyz
    curl -sS --fail-with-body -o "$work/answer" http://127.0.0.1:8080/v1/chat/completions -H "authorization: Bearer $PORTOLAN_KEY" \
        -H 'content-type: application/json' -d '{"model": "gpt-4.1", "messages": [{"role": "user", "content": "Hello"}]}'
    [ "$(jq -r '.choices[0].message.content' "$work/answer")" = installed ]
    requests=$((${requests:-0} + 1))
    await has_spent "$@"
}

# Each request costs 9 tokens at $2 and 4 at $8 per million.
has_spent() { "$@" budgets | tee /dev/stderr | grep "monthly.*$(printf '0\\.%06d' $((requests * 50)) | sed 's/0*$//')"; }

# Runs the executable $1 with the shipped configuration until it has served a request.
serves_once() {
    cp "$repository/deploy/config.yaml" config.yaml
    redirect_provider config.yaml http://127.0.0.1:8000
    PORTOLAN=$1 gateway_port=8080 start_gateway OPENAI_API_KEY="$OPENAI_API_KEY" PORTOLAN_KEY="$PORTOLAN_KEY" -f config.yaml
    serves env PORTOLAN_MESH=data "$1"
    stop gateway
    [ "$exit_status" = 0 ]
}
