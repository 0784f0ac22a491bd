#!/usr/bin/env bash
# One LiteLLM configuration, served by LiteLLM's proxy and, once imported, by `portolan serve`. The same requests must reach
# the same upstreams with the same paths, models and credentials. All servers listen on free loopback ports.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
find_portolan
cd "$repository"
"$PEERS/litellm.sh" install
isolated python3 tests/real/litellm_import.py "$PORTOLAN" "$REAL_HOME/venv-litellm"
