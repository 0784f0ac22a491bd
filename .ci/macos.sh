#!/usr/bin/env bash
# Type-checks the executable for macOS on Arm, from Linux. The C libraries are compiled against Zig's copy of the system's
# headers. Nothing is linked or run. Arguments go to `cargo check`.
# shellcheck source=.ci/common.sh
source "$(dirname "${BASH_SOURCE[0]}")/common.sh"
target=aarch64-apple-darwin
zig_version=0.17.1
zig=$cache/ziglang-$zig_version

require_rust_target $target
[ -d "$zig/ziglang" ] || python3 -m pip install --quiet --disable-pip-version-check --target "$zig" "ziglang==$zig_version"

# Zig does not know the target's name among the default flags of the `cc` crate.
export CRATE_CC_NO_DEFAULTS=1
export CC_aarch64_apple_darwin="$zig/cc" AR_aarch64_apple_darwin="$zig/ziglang/zig ar"
printf '#!/bin/sh\nexec "%s" cc -target aarch64-macos -g0 -fno-sanitize=undefined "$@"\n' "$zig/ziglang/zig" >"$zig/cc"
chmod +x "$zig/cc"

export CARGO_BUILD_TARGET=$target
clean_members --target-dir="$CARGO_TARGET_DIR/macos"
cargo check -p portolan --locked --target-dir "$CARGO_TARGET_DIR/macos" "$@"
