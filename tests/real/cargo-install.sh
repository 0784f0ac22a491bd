#!/usr/bin/env bash
# Installs the checkout's HEAD with `cargo install --git` from a copy outside it, and serves a request.
# Arguments go to `cargo install`: `--debug` is much quicker. Set CARGO_TARGET_DIR to keep the dependencies for the next run.
# shellcheck source=tests/real/install/common.sh
source "$(dirname "${BASH_SOURCE[0]}")/install/common.sh"

if [ "${1:-}" = --inside ]; then
    work=$2
    start_provider
    serves_once root/bin/portolan
    echo "PASS the executable from cargo install --git serves a request"
    exit
fi

prepare_work_directory
git init -q --bare -b main "$work/portolan.git"
git -C "$work/portolan.git" fetch -q --update-shallow "$repository" HEAD:main
[ -z "${CARGO_TARGET_DIR:-}" ] || CARGO_TARGET_DIR=$(realpath -m "$CARGO_TARGET_DIR")
(cd "$work" && cargo install --locked --git "file://$work/portolan.git" --root root "$@" portolan)
[ "$(ls "$work/root/bin")" = portolan ]
isolate cargo
