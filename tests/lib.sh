# shellcheck shell=bash
# What the shell scripts share: errors, waits, checks, ports, processes with their clean-up, and gateways. A script sources this
# file directly, or through .ci/common.sh or tests/real/peers/lib.sh. Sourcing it starts and creates nothing.
#
# PORTOLAN   the executable (default: a debug build)
# REAL_WAIT  seconds that `await` waits (default 120)
set -euo pipefail

repository=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
REAL_WAIT=${REAL_WAIT:-120}

say() { printf '%s\n' "$*" >&2; }

# die MESSAGE [STATUS]
die() {
    say "error: $1"
    exit "${2:-1}"
}

# Puts Node.js 26 or newer first on PATH, from conda-forge unless it is there already. Tests need it, and the product does not.
require_node() {
    local version=26 installer
    local dir=$HOME/.cache/portolan/nodejs-$version
    if { command -v npm && node -e "process.exit(parseInt(process.versions.node) < $version ? 1 : 0)"; } &>/dev/null; then return 0; fi
    if [ ! -e "$dir/installed" ]; then
        installer=$(command -v micromamba || command -v mamba || command -v conda) ||
            die "Node.js $version or newer is missing: put it on PATH with npm, or install micromamba, mamba or conda to get it from conda-forge"
        rm -rf "$dir"
        "$installer" create --yes --quiet --prefix "$dir" --override-channels -c conda-forge "nodejs=$version" >&2
        touch "$dir/installed"
    fi
    PATH=$dir/bin:$PATH
}

# require_rust_target TARGET: adds the standard library for another platform, unless the toolchain has it.
require_rust_target() {
    [ -d "$(rustc --print target-libdir --target "$1")" ] || rustup target add "$1" || die "install Rust's standard library for $1"
}

# await COMMAND...: repeats the command in a subshell until it succeeds. After REAL_WAIT seconds, shows its last output and fails.
await() {
    local deadline=$((SECONDS + REAL_WAIT)) output
    until output=$("$@" 2>&1); do
        if [ "$SECONDS" -ge "$deadline" ]; then
            say "timed out after $REAL_WAIT s: $*${output:+$'\n'$output}"
            return 1
        fi
        sleep 0.2
    done
}

# check DESCRIPTION COMMAND...: prints PASS, or else shows the command's output and ends the script. Needs a work directory.
check() {
    if ! "${@:2}" >"$work/check.log"; then
        cat "$work/check.log"
        echo "FAIL $1"
        exit 1
    fi
    echo "PASS $1"
}

# equals ACTUAL EXPECTED: an empty value equals nothing, because it usually comes from a command that failed.
equals() {
    echo "'$1', expected '$2'"
    [[ -n $1 && $1 = "$2" ]]
}

# exits_with STATUS TEXT COMMAND...: whether the command's exit status matches the pattern STATUS, and its output contains TEXT.
exits_with() {
    local output status=0
    output=$("${@:3}" 2>&1) || status=$?
    printf '%s\nexit status %s\n' "$output" "$status"
    # shellcheck disable=SC2053 # STATUS is a pattern.
    [[ $status = $1 && $output = *"$2"* ]]
}

# fails_with TEXT COMMAND...
fails_with() { exits_with '[1-9]*' "$@"; }

# figure NAME VALUE UNIT COMPARISON TARGET: reports a measurement, which .ci/full judges.
figure() { echo "FIGURE $1: $2 $3, target $4 $5"; }

now_ms() { echo $((${EPOCHREALTIME//[.,]/} / 1000)); }

# free_ports VARIABLE...: sets each variable to a different free TCP port of 127.0.0.1.
free_ports() {
    read -r "$@" < <(python3 -c '
import socket, sys
held = [socket.create_server(("127.0.0.1", 0)) for _ in sys.argv[1:]]
print(*(one.getsockname()[1] for one in held))' "$@")
}

is_listening() { (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

http_ok() { curl -fsS --noproxy '*' -o /dev/null --max-time 3 "$@"; }

# code_block PAGE TEXT: prints the Markdown page's first code block that begins with TEXT.
code_block() {
    awk -v start="$2" '
        /^ *```/ { if (found) exit; inside = !inside; first = 1; indent = index($0, "`"); next }
        inside { line = substr($0, indent); if (first && index(line, start) == 1) found = 1; first = 0; if (found) print line }
        END { exit !found }' "$1" || die "$1 has no code block that begins with $2"
}

# Exports PORTOLAN as an absolute path, after a build if it is not set.
find_portolan() {
    if [ -z "${PORTOLAN:-}" ]; then
        (cd "$repository" && cargo build -p portolan --locked --quiet)
        PORTOLAN=$(cd "$repository" && realpath "${CARGO_TARGET_DIR:-target}/debug/portolan")
    fi
    [[ -f $PORTOLAN && -x $PORTOLAN ]] || die "PORTOLAN: $PORTOLAN is not an executable file" 2
    PORTOLAN=$(realpath "$PORTOLAN")
    export PORTOLAN
}

# Creates the directory `work`. When the script ends, its processes are stopped, and the directory is kept only after a failure.
create_work_directory() {
    work=$(mktemp -d)
    trap clean_up EXIT
    # `timeout` sends its signal twice, and the second must not end the clean-up.
    trap 'trap : TERM; exit 143' TERM
}

# Also makes it the current directory, and puts `portolan` on PATH without the user's own settings.
enter_work_directory() {
    create_work_directory
    cd "$work"
    mkdir bin
    ln -s "$PORTOLAN" bin/portolan
    unset "${!PORTOLAN_@}"
    export XDG_CONFIG_HOME=$work/config PATH=$work/bin:$PATH
}

exit_commands=()

# at_exit COMMAND...: runs the command during the clean-up, before those that were registered earlier.
at_exit() { exit_commands=("${*@Q}" "${exit_commands[@]}"); }

clean_up() {
    local status=$? command
    for command in "${exit_commands[@]}"; do eval "$command" || true; done
    if [ "$status" = 0 ]; then rm -rf "$work"; else say "logs are kept in $work"; fi
}

# The ids of the background processes, by name.
declare -gA pids=()

# track NAME: names the last background command, and stops it when the script ends.
track() {
    pids[$1]=$!
    at_exit stop "$1"
}

# spawn NAME [VARIABLE=VALUE...] COMMAND...: starts a process without the user's environment. Its output is added to $work/NAME.log.
spawn() {
    mkdir -p "$work/home"
    env -i HOME="$work/home" PATH="$PATH" LANG=C.UTF-8 DO_NOT_TRACK=1 HF_HUB_OFFLINE=1 "${@:2}" </dev/null &>>"$work/$1.log" &
    track "$1"
    await has_executed "$1"
}

# Until the forked shell executes its command, it may still have this script's handler of SIGTERM, and would lose that signal.
has_executed() { ! cmp -s "/proc/$$/cmdline" "/proc/${pids[$1]}/cmdline"; }

has_exited() { ! kill -0 "${pids[$1]}" 2>/dev/null; }

# await_exit NAME: waits for the process to end, and sets `exit_status`.
await_exit() {
    await has_exited "$1" || return
    exit_status=0
    wait "${pids[$1]}" || exit_status=$?
    unset "pids[$1]"
}

# stop NAME...: sends SIGTERM to each of the processes that still runs, and waits as `await_exit` does. One that hangs is killed.
stop() {
    local name
    for name; do
        [ -n "${pids[$name]:-}" ] || continue
        kill -TERM "${pids[$name]}" 2>/dev/null || true
        await_exit "$name" || crash "$name"
    done
}

# crash NAME...: sends SIGKILL to each of the processes, and waits for it.
crash() {
    local name
    for name; do
        # shellcheck disable=SC2034 # Callers read it.
        { kill -KILL "${pids[$name]}" && wait "${pids[$name]}"; } 2>/dev/null || exit_status=$?
        unset "pids[$name]"
    done
}

has_exited_or() { has_exited "$1" || "${@:2}"; }

# await_start NAME COMMAND...: waits until the command succeeds. Ends the script with the process's log if that exits first.
await_start() {
    if await has_exited_or "$@" && ! has_exited "$1"; then return 0; fi
    tail -n 25 "$work/$1.log" >&2
    die "$1 did not start"
}

# spawn_portolan NAME COMMAND [VARIABLE=VALUE...] [OPTION...]: runs `portolan COMMAND` with its data in $work/data.
spawn_portolan() {
    local name=$1 command=$2 variables=()
    shift 2
    while [[ ${1:-} = [A-Z]*=* ]]; do
        variables+=("$1")
        shift
    done
    spawn "$name" "${variables[@]}" "$PORTOLAN" "$command" --data "$work/data" "$@"
}

# start_gateway [VARIABLE=VALUE...] [OPTION...]: starts or restarts `portolan serve` with its defaults, as the process `gateway`.
# It listens at `gateway_url`.
start_gateway() {
    stop gateway
    [ -n "${gateway_port:-}" ] || free_ports gateway_port
    gateway_url=http://127.0.0.1:$gateway_port
    spawn_portolan gateway serve "$@" --listen "127.0.0.1:$gateway_port"
    await_start gateway http_ok "$gateway_url/readyz"
}

# start_mesh [VARIABLE=VALUE...] [OPTION...]: the same with `portolan up`, as the process `mesh`, for checks of several regions.
start_mesh() {
    stop mesh
    rm -f "$work/mesh.log"
    spawn_portolan mesh up "$@" --port 0
    await_start mesh grep -q Ctrl-C "$work/mesh.log"
}

# mesh_info FILTER: prints a part of the running gateway's or mesh's mesh.json.
mesh_info() { jq -er "$1" "$work/data/mesh.json"; }
