#!/usr/bin/env bash
# Cross-builds a debug executable for Arm on x86-64, and serves a request from it under qemu-user, on the oldest supported glibc.
# An argument names an executable to use instead.
# shellcheck source=tests/real/install/common.sh
source "$(dirname "${BASH_SOURCE[0]}")/install/common.sh"
TARGET=aarch64-unknown-linux-gnu
portable=("$repository/deploy/package/portable.sh" aarch64)

if [ "${1:-}" = --inside ]; then
    work=$2
    start_provider
    serves_once "$work/portolan"
    echo "PASS the executable for Arm serves a request"
    exit
fi

command -v qemu-aarch64 >/dev/null || apt-get install -y -qq --no-install-recommends qemu-user
if [ $# = 0 ]; then
    require_rust_target $TARGET
    builds=$(realpath -m "${CARGO_TARGET_DIR:-$repository/target}/arm")
    (cd "$repository" && CARGO_INCREMENTAL=0 "${portable[@]}" cargo build -p portolan --locked --quiet --target $TARGET --target-dir "$builds")
    set -- "$builds/$TARGET/debug/portolan"
fi
prepare_work_directory
sysroot=$("${portable[@]}" printenv QEMU_LD_PREFIX)
printf '#!/bin/bash\nexec qemu-aarch64 -L %q %q "$@"\n' "$sysroot" "$(realpath "$1")" >"$work/portolan"
chmod +x "$work/portolan"
# shellcheck disable=SC2119 # The test has one part.
isolate
