#!/usr/bin/env bash
# One LiteLLM configuration, served by LiteLLM's proxy and, once imported, by `portolan serve`. The same requests must reach
# the same upstreams with the same paths, models and credentials. All servers listen on free loopback ports.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/peers/lib.sh"
cd "$PEERS/../../.."
[ -n "${PORTOLAN:-}" ] || cargo build -p portolan --locked --quiet
portolan=${PORTOLAN:-$PWD/${CARGO_TARGET_DIR:-target}/debug/portolan}
"$PEERS/litellm.sh" install
isolated python3 tests/real/litellm_import.py "$portolan" "$REAL_HOME/venv-litellm"
