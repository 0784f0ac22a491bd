#!/usr/bin/env bash
# Type-checks the executable for macOS on Arm, from Linux. The C libraries are compiled against Zig's copy of the system's
# headers. Nothing is linked or run. Arguments go to `cargo check`.
# shellcheck source=.ci/common.sh
source "$(dirname "${BASH_SOURCE[0]}")/common.sh"
target=aarch64-apple-darwin
rust=$cache/rust-macos
zig_version=0.17.1
zig=$cache/ziglang-$zig_version

if [ ! -d "$(rustc --print target-libdir --target $target)" ]; then
    if [ ! -d "$rust/lib/rustlib/$target" ]; then
        command -v micromamba >/dev/null || die "run 'rustup target add $target', or install micromamba"
        micromamba create -y -q -p "$rust" -c conda-forge rust=1.94 "rust-std-$target=1.94"
    fi
    PATH=$rust/bin:$PATH
fi
[ -d "$zig/ziglang" ] || python3 -m pip install --quiet --disable-pip-version-check --target "$zig" "ziglang==$zig_version"

# Zig does not know the target's name among the default flags of the `cc` crate.
export CRATE_CC_NO_DEFAULTS=1
export CC_aarch64_apple_darwin="$zig/cc" AR_aarch64_apple_darwin="$zig/ziglang/zig ar"
printf '#!/bin/sh\nexec "%s" cc -target aarch64-macos -g0 -fno-sanitize=undefined "$@"\n' "$zig/ziglang/zig" >"$zig/cc"
chmod +x "$zig/cc"

export CARGO_BUILD_TARGET=$target
clean_members --target-dir="$CARGO_TARGET_DIR/macos"
cargo check -p portolan --locked --target-dir "$CARGO_TARGET_DIR/macos" "$@"
