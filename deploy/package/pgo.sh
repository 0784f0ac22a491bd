#!/usr/bin/env bash
# Builds Cargo's profile `dist` with profile-guided optimization: an instrumented build, a training load, and the final build.
set -euo pipefail
# shellcheck source=deploy/package/common.sh
source "$(dirname "${BASH_SOURCE[0]}")/common.sh"

usage="usage: $0 [--check]
Writes pgo/portolan in Cargo's target directory, and prints its path. --check only checks the requirements.
LLVM_PROFDATA names an llvm-profdata of rustc's LLVM version [default: that of rustup's llvm-tools, or the one on PATH]."
case ${1:-} in
'' | --check) ;;
-h | --help) echo "$usage" && exit ;;
*) die "unknown argument $1"$'\n'"$usage" 2 ;;
esac
[ "$system" = linux ] || die "the training load runs only on Linux"
require cargo rustc make python3 h2load
[ -z "${RUSTFLAGS+set}${CARGO_ENCODED_RUSTFLAGS+set}" ] || die "unset RUSTFLAGS and CARGO_ENCODED_RUSTFLAGS: they would replace this build's flags"

work=$(realpath -m "${CARGO_TARGET_DIR:-$repository/target}/pgo")
[[ $work != *\'* ]] || die "the path $work has an apostrophe; set CARGO_TARGET_DIR to one without"
host=$(rustc -vV | sed -n 's/^host: //p')
llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
profdata=${LLVM_PROFDATA:-$(PATH=$(rustc --print sysroot)/lib/rustlib/$host/bin:$PATH command -v "llvm-profdata-$llvm" llvm-profdata | head -1 || true)}
[[ $("$profdata" merge --version 2>/dev/null) == *"LLVM version $llvm."* ]] ||
    die "${profdata:-llvm-profdata} is missing, or is not of LLVM $llvm: run \`rustup component add llvm-tools\`, or set LLVM_PROFDATA to such a program"
profdata=$(realpath -s "$(command -v "$profdata")")
[ "${1:-}" != --check ] || exit 0
cd "$repository"

# The profile names functions by their symbols, which depend on Cargo's profile. So both builds use the same one, and differ only in
# the flags $1. With `--target`, the flags do not apply to build scripts and macros.
build() {
    cargo build --profile dist --locked -p portolan --target "$host" --target-dir "$work" --config "build.rustflags=[$1]"
}

# Counters are inserted before link-time optimization, so the instrumented build can skip it.
build "'-Cprofile-generate=$work/profiles','-Clto=off','-Clinker-plugin-lto=no'"
rm -rf "$work/profiles" "$work"/*.profdata
env -u LLVM_PROFILE_FILE python3 -B tests/bench/training.py "$work/$host/dist/portolan" >&2 || die "the training load failed"
"$profdata" merge --output "$work/merged" "$work/profiles"
# Cargo notices a new profile only by its name.
profile=$work/$(sha256sum <"$work/merged" | cut -c1-16).profdata
mv "$work/merged" "$profile"
build "'-Cprofile-use=$profile'"
install "$work/$host/dist/portolan" "$work/portolan"
echo "$work/portolan"
