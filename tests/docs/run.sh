#!/usr/bin/env bash
# Builds the manual's site into target/site, and checks every link and anchor. It installs mdBook on first use.
# shellcheck source=.ci/common.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../.ci/common.sh"

install_tools
MDBOOK=0.5.2
mdbook=$cache/mdbook-$MDBOOK
if [ ! -x "$mdbook/bin/mdbook" ]; then
    { command -v micromamba >/dev/null && micromamba create -y -q -p "$mdbook" -c conda-forge "mdbook=$MDBOOK"; } ||
        cargo install mdbook --version "$MDBOOK" --root "$mdbook" --locked --debug --quiet
fi

python3 tests/docs/test_links.py --quiet
python3 tests/docs/book.py "$mdbook/bin/mdbook"
