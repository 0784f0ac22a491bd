#!/usr/bin/env bash
# Lists the types of the newest official SDKs that docs/reference/api-types.md does not name, and checks that page against the
# gateway. With --write, it rewrites the page's tables. SDKS names a directory in which the SDKs are installed already.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
find_portolan
cd "$repository"
if [ -z "${SDKS:-}" ]; then
    create_work_directory
    SDKS=$work
    venv sdk-types pip
    "$REAL_HOME/venv-sdk-types/bin/pip" install --quiet --disable-pip-version-check --no-compile --no-deps --only-binary :all: \
        --target "$SDKS" openai anthropic google-genai
fi
python3 -B tests/real/sdk_types/table.py "$SDKS" "$@"
