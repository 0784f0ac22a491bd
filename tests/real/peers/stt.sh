#!/usr/bin/env bash
# Speech to text: PocketSphinx and its US English model behind servers/stt_server.py.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/lib.sh"

port=18131

install_server() {
    # Its only dependency is for microphones.
    venv stt --no-deps pocketsphinx==5.1.1
    from_apt espeak-ng espeak-ng
    mkdir -p "$REAL_HOME/audio"
    [ -f "$REAL_HOME/audio/numbers.wav" ] || isolated espeak-ng -v en-us -s 120 -w "$REAL_HOME/audio/numbers.wav" "one two three four five"
}
start_server() { launch stt "$port" "$REAL_HOME/venv-stt/bin/python" "$PEERS/servers/stt_server.py" "$port"; }
is_ready() { http_ok "http://127.0.0.1:$port/health"; }
main stt "$@"
