# shellcheck shell=bash
# Sourced by .ci/run and .ci/full: the build environment, and the tools that both install.
# shellcheck source=tests/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../tests/lib.sh"
cd "$repository" || exit
# An exported RUSTFLAGS would replace the flags of .cargo/config.toml.
unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS RUSTDOCFLAGS CARGO_BUILD_RUSTFLAGS
# A first build is quicker without incremental compilation. Export CARGO_INCREMENTAL=1 to run the checks repeatedly.
export CARGO_TERM_COLOR=never CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0} PYTHONDONTWRITEBYTECODE=1
cache=$HOME/.cache/portolan
# Dependencies take many minutes to build, so they are kept for the next clone.
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$cache/target}")
export CARGO_TARGET_DIR
python_tools=$cache/python-$(cat .ci/requirements.txt tests/bench/requirements.txt | sha256sum | cut -c1-12)
node_tools=$cache/node-$(sha256sum .ci/node/package.json | cut -c1-12)

step() { printf '\n== %s (%s s)\n' "$1" "$SECONDS"; }

install_tools() {
    if ! { command -v cc && command -v make && command -v git && command -v curl && command -v jq && command -v openssl && python3 -c 'import ensurepip'; } &>/dev/null; then
        apt-get update -qq
        apt-get install -y -qq --no-install-recommends gcc make libc6-dev git curl ca-certificates jq openssl python3 python3-venv
    fi
    if [ ! -e "$python_tools/installed" ]; then
        python3 -m venv "$python_tools"
        "$python_tools/bin/pip" install --quiet --disable-pip-version-check -r .ci/requirements.txt
        touch "$python_tools/installed"
    fi
}

install_node_tools() {
    require_node
    mkdir -p "$node_tools"
    cp .ci/node/* "$node_tools"
    if [ ! -e "$node_tools/installed" ]; then
        npm install --prefix "$node_tools" --ignore-scripts --no-audit --no-fund --no-package-lock --loglevel error
        touch "$node_tools/installed"
    fi
}

# Prints this checkout's path and a random id. The id is kept in Git's directory, so a new clone at the same path has another.
# Without a repository, every call gives a new one.
checkout_id() {
    local file=/proc/sys/kernel/random/uuid git_dir
    if [ -e .git ] && git_dir=$(git rev-parse --git-dir) && [ -w "$git_dir" ]; then
        [ -s "$git_dir/checkout-id" ] || cat "$file" >"$git_dir/checkout-id"
        file=$git_dir/checkout-id
    fi
    echo "$(pwd -P) $(cat "$file")"
}

# Removes the workspace's own packages from a build, given as `--profile=NAME` or `--target-dir=DIR`, if another checkout
# used it last. Cargo goes by the times of files, and could take that checkout's builds for this one's.
# A cross build also needs its `--target`.
clean_members() {
    local stamp=$CARGO_TARGET_DIR/checkouts/${1##*[=/]} checkout members
    checkout=$(checkout_id)
    [ "$(cat "$stamp" 2>/dev/null)" != "$checkout" ] || return 0
    mapfile -t members < <(cargo tree --workspace --depth 0 --prefix none --locked | awk 'NF { print "--package=" $1 }')
    # Without packages, `cargo clean` would remove the dependencies too.
    [ "${#members[@]}" -gt 0 ] || return 1
    cargo clean --quiet "$@" "${members[@]}" || return
    mkdir -p "${stamp%/*}"
    echo "$checkout" >"$stamp"
}
