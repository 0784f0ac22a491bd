# shellcheck shell=bash
# Sourced by the scripts that build the packages and the image.
# shellcheck source=tests/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../tests/lib.sh"
umask 022

require() {
    for program; do command -v "$program" >/dev/null || die "$program is not installed"; done
}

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
    strip -o "$2" -- "$executable"
    chmod 755 "$2"
    [[ $("$2" --version) == "portolan "* ]] || die "$executable is not portolan, or is for another machine"
}

version_of() { "$1" --version | cut -d' ' -f2; }

# Writes the licence of Portolan, and those of the code in it, to the directory $1.
stage_licences() {
    install -D -m 644 "$repository/LICENSE" "$1/LICENSE"
    (cd "$repository" && python3 deploy/package/notices.py) >"$1/THIRD-PARTY-LICENSES"
}
