# shellcheck shell=bash
# Sourced by the scripts that build a release. This file, build.sh and release.sh keep to macOS's Bash 3.2 and BSD tools.
set -euo pipefail
umask 022
repository=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
system=$(uname -s | sed 's/Linux/linux/; s/Darwin/macos/')
# shellcheck disable=SC2034 # The scripts read it.
processor=$(uname -m | sed 's/arm64/aarch64/')
# The oldest glibc on which a release runs: that of RHEL 8 and Debian 10.
# shellcheck disable=SC2034
OLDEST_GLIBC=2.28

# die MESSAGE [STATUS]
die() {
    printf 'error: %s\n' "$1" >&2
    exit "${2:-1}"
}

require() {
    for program; do command -v "$program" >/dev/null || die "$program is not installed"; done
}

sha256() { if command -v sha256sum >/dev/null; then sha256sum "$@"; else shasum -a 256 "$@"; fi; }

# copy_to DIRECTORY FILE...
copy_to() { mkdir -p "$1" && install -m 644 "${@:2}" "$1"; }

# Writes a stripped copy of the executable $1 to $2. If $1 is empty, builds one with the profile `dist` and PGO first.
stage_executable() {
    local executable=$1 missing
    if [ -z "$executable" ] && missing=$("$repository/deploy/package/pgo.sh" --check 2>&1); then
        executable=$("$repository/deploy/package/pgo.sh")
    elif [ -z "$executable" ]; then
        echo "warning: building a slower executable, without profile-guided optimization: ${missing#error: }" >&2
        executable=$(cd "$repository" && cargo build --profile dist --locked -p portolan --message-format json-render-diagnostics |
            sed -n 's/.*"executable":"\([^"]*\)".*/\1/p')
    fi
    [[ -f $executable && -x $executable ]] || die "$executable is not an executable file"
    mkdir -p "$(dirname "$2")"
    install -m 755 -- "$executable" "$2"
    strip "$2"
    # Apple's processors run only signed code.
    [ "$system" != macos ] || codesign --force --sign - "$2"
    [[ $("$2" --version) == "portolan "* ]] || die "$executable is not portolan, or is for another machine"
}

version_of() { "$1" --version | cut -d' ' -f2; }

# Prints the oldest glibc on which the executable $1 runs.
glibc_of() { objdump -p "$1" | sed -n 's/.* GLIBC_\([0-9.]*\)$/\1/p' | sort -V | tail -1; }

# Writes the licence of Portolan, those of the code in it, and the SBOM to the directory $1.
stage_licences() {
    (cd "$repository" && cargo fetch --locked --quiet --target "$(rustc --print host-tuple)") ||
        die "cannot get the crates, whose licences are listed; without a network, run \`cargo fetch\` beforehand"
    copy_to "$1" "$repository/LICENSE"
    (cd "$repository" && python3 -X utf8 deploy/package/notices.py) >"$1/THIRD-PARTY-LICENSES"
    (cd "$repository" && python3 -X utf8 deploy/package/notices.py --sbom) >"$1/sbom.cdx.json"
}
