# shellcheck shell=bash
# Sourced by the scripts that use third-party programs: installs them, and starts and stops them. It includes tests/lib.sh.
#
# REAL_HOME  where packages, models, logs and pid files go
# REAL_NICE  niceness of everything that is installed or started (default 10)
# shellcheck source=tests/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../lib.sh"

PEERS=$repository/tests/real/peers
REAL_HOME=${REAL_HOME:-$HOME/.cache/portolan/peers}
REAL_NICE=${REAL_NICE:-10}
RUN=$REAL_HOME/run
LOG=$REAL_HOME/log
MODELS=$REAL_HOME/models
PATH=$PATH:/usr/sbin
mkdir -p "$RUN" "$LOG" "$MODELS" "$REAL_HOME/home"

# isolated [NAME=VALUE...] COMMAND...: runs a third-party program without the user's home directory and environment, so that
# it finds no API keys or proxy settings. Telemetry and downloads from the model hub are off.
isolated() {
    nice -n "$REAL_NICE" env -i HOME="$REAL_HOME/home" PATH="$PATH" LANG=C.UTF-8 PYTHONPYCACHEPREFIX="$REAL_HOME/pycache" \
        DO_NOT_TRACK=1 HF_HUB_OFFLINE=1 HF_HUB_DISABLE_TELEMETRY=1 LITELLM_TELEMETRY=False LITELLM_LOCAL_MODEL_COST_MAP=True \
        LITELLM_LOCAL_ANTHROPIC_BETA_HEADERS=True "$@"
}

# offline [NAME=VALUE...] COMMAND...: as `isolated`, in a new network namespace that has only loopback, where the machine allows it.
offline() {
    local namespace=(unshare --net)
    [ "$(id -u)" = 0 ] || namespace+=(--map-root-user)
    if "${namespace[@]}" ip link set lo up 2>/dev/null; then
        isolated "${namespace[@]}" sh -c 'ip link set lo up && exec env "$@"' sh "$@"
    else
        say "SKIPPED network isolation: it needs unshare, ip and the right to create a network namespace"
        isolated "$@"
    fi
}

# enter_namespaces ARGUMENT...: runs the script again with these arguments, in new network and mount namespaces with only loopback.
# In that run, it returns.
enter_namespaces() {
    from_apt ip iproute2
    [ -n "${IN_NAMESPACES:-}" ] || IN_NAMESPACES=yes exec unshare --map-root-user --net --mount "$0" "$@"
    [ -z "$(ip -o address show)" ] || die "this is not a new network namespace; unset IN_NAMESPACES"
    ip link set lo up
}

# venv NAME PIP_ARGUMENT...: creates a virtual environment, with the versions in constraints/NAME.txt if that file exists.
# CONSTRAINTS selects the file of another NAME. The environment is created again when the arguments or the constraints change.
venv() {
    local name=$1 dir=$REAL_HOME/venv-$1 constraints=$PEERS/constraints/${CONSTRAINTS:-$1}.txt wanted
    shift
    [ -f "$constraints" ] || constraints=/dev/null
    wanted=$(printf '%s\n' "$@" | cat - "$constraints" | sha256sum)
    [ "$(cat "$dir/installed" 2>/dev/null)" != "$wanted" ] || return 0
    say "installing with pip: $*"
    rm -rf "$dir"
    python3 -m venv "$dir" || die "install Python 3.11 with its venv module (apt-get install python3-venv)"
    nice -n "$REAL_NICE" "$dir/bin/pip" install --quiet --disable-pip-version-check --no-compile -c "$constraints" "$@" >&2
    echo "$wanted" >"$dir/installed"
}

# from_conda COMMAND PACKAGE: puts COMMAND on PATH, from a conda-forge package unless it is there already.
from_conda() {
    local command=$1 package=$2 dir=$REAL_HOME/conda-${2//[^a-z0-9.]/-} installer
    if command -v "$command" >/dev/null; then return 0; fi
    if [ ! -e "$dir/installed" ]; then
        installer=$(command -v micromamba || command -v mamba || command -v conda) ||
            die "$command is missing: put it on PATH, or install micromamba, mamba or conda to get '$package' from conda-forge"
        say "installing from conda-forge: $package"
        rm -rf "$dir"
        nice -n "$REAL_NICE" "$installer" create --yes --quiet --prefix "$dir" --override-channels -c conda-forge "$package" >&2
        touch "$dir/installed"
    fi
    PATH=$PATH:$dir/bin
}

# from_apt COMMAND PACKAGE...: installs Debian packages unless COMMAND is on PATH.
from_apt() {
    local command=$1
    shift
    if command -v "$command" >/dev/null; then return 0; fi
    if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
        die "$command is missing: put it on PATH (on Debian: apt-get install $*)"
    fi
    say "installing with apt: $*"
    (
        # This policy stops the packages from starting their own services during the installation.
        if [ ! -e /usr/sbin/policy-rc.d ]; then
            trap 'rm -f /usr/sbin/policy-rc.d' EXIT
            printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
            chmod +x /usr/sbin/policy-rc.d
        fi
        apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends "$@"
    ) &>"$LOG/apt.log" || die "apt-get install $* failed; see $LOG/apt.log"
}

# from_npm DIRECTORY FILE: installs the packages of FILE, a package.json, into the directory, again whenever that file changes.
from_npm() {
    mkdir -p "$1"
    if cmp -s "$2" "$1/installed"; then return 0; fi
    say "installing with npm: the packages of $2"
    cp "$2" "$1/package.json"
    nice -n "$REAL_NICE" npm install --prefix "$1" --ignore-scripts --no-audit --no-fund --no-package-lock --loglevel error >&2
    cp "$2" "$1/installed"
}

# from_hub NAME REPOSITORY COMMIT: downloads a model from the Hugging Face hub and converts it to $MODELS/NAME.gguf.
from_hub() {
    local model=$MODELS/$1.gguf wanted
    venv gguf gguf==0.19.0 huggingface_hub==2.4.0
    wanted=$(echo "$2 $3" | cat - "$PEERS/servers/hub_to_gguf.py" | sha256sum)
    [ "$(cat "$model.installed" 2>/dev/null)" != "$wanted" ] || return 0
    say "downloading and converting $2"
    HF_HOME=$REAL_HOME/hub HF_HUB_DISABLE_TELEMETRY=1 HF_HUB_DISABLE_PROGRESS_BARS=1 nice -n "$REAL_NICE" \
        "$REAL_HOME/venv-gguf/bin/python" "$PEERS/servers/hub_to_gguf.py" "$2" "$3" "$model" >&2
    echo "$wanted" >"$model.installed"
}

# A pid file holds the pid and the start time of the process, so that a reused pid is not mistaken for the server.
start_time() { awk '{ sub(/^.*\) /, ""); if ($1 != "Z") print $20 }' "/proc/$1/stat" 2>/dev/null; }
is_running() { # name
    local pid started
    [ -f "$RUN/$1.pid" ] && read -r pid started <"$RUN/$1.pid" && [ -n "$started" ] && [ "$(start_time "$pid")" = "$started" ]
}
has_stopped() { ! is_running "$1"; }
has_stopped_or_is_ready() { has_stopped "$1" || is_ready; }

# launch NAME PORT [NAME=VALUE...] COMMAND...: starts a server that outlives the script, and waits until `is_ready` succeeds.
launch() {
    local name=$1 port=$2 began=$SECONDS pid
    shift 2
    if is_running "$name"; then
        say "$name is already running"
        return 0
    fi
    if is_listening "$port"; then die "$name cannot start: port $port is in use"; fi
    rm -f "$RUN/$name.pid"
    # `setsid -f` detaches the server from this script, because Envoy exits when its parent does.
    # shellcheck disable=SC2016 # The inner shell expands these.
    isolated setsid -f bash -c 'echo "$$" >"$0"; exec env "$@"' "$RUN/$name.pid" "$@" </dev/null &>"$LOG/$name.log" 3>&-
    await test -s "$RUN/$name.pid"
    read -r pid <"$RUN/$name.pid"
    echo "$pid $(start_time "$pid")" >"$RUN/$name.pid"
    if ! await has_stopped_or_is_ready "$name" || has_stopped "$name"; then
        tail -n 25 "$LOG/$name.log" >&2
        stop_server "$name"
        die "$name did not become ready; see $LOG/$name.log"
    fi
    say "$name is ready on port $port after $((SECONDS - began)) s"
}

# stop_server NAME: sends SIGTERM to the server's process group, and SIGKILL after 10 s.
stop_server() {
    local pid
    if is_running "$1"; then
        read -r pid _ <"$RUN/$1.pid"
        kill -TERM -- "-$pid" 2>/dev/null || true
        REAL_WAIT=10 await has_stopped "$1" || kill -KILL -- "-$pid" 2>/dev/null || true
    fi
    rm -f "$RUN/$1.pid"
}

# main NAME ACTION: the command line of a server script, which defines `install_server`, `start_server` and `is_ready`.
main() {
    case ${2:-} in
    install) install_server ;;
    start)
        install_server
        start_server
        ;;
    stop) stop_server "$1" ;;
    *) die "usage: $0 install|start|stop" ;;
    esac
}
