#!/usr/bin/env bash
# Runs the commands of tests/real/examples/registration.md against a real llama.cpp, with free ports in place of 8080 and 8000. The server
# registers, is served, is killed and removed, returns, and deregisters. Prints the time from registration to the first response.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
# shellcheck source=tests/real/peers/llama.sh
source "$PEERS/llama.sh"
find_portolan
"$PEERS/llm.sh" install
install_llama

enter_work_directory
ln -s "$MODELS/smollm2-135m.gguf" .
gateway_port='' server_port=''
free_ports gateway_port server_port

block() { code_block "$repository/tests/real/examples/registration.md" "$1" | sed -E "s/\\b8080\\b/$gateway_port/g; s/\\b8000\\b/$server_port/g"; }
run() {
    local commands
    commands=$(block "$1") && isolated bash -ec "$commands"
}
start() { spawn "$1" OMP_NUM_THREADS=1 bash -c "exec $(block "$2")"; } # the process's name, the start of its block
status() { portolan status --mesh data --json | jq -e "$1"; }
has_replicas() { status ".registered_replicas | length == $1"; }
is_served() { run "curl -fsS http://127.0.0.1:8080/v1/chat" | jq -e '.usage.completion_tokens == 1'; }
post() { curl -sS --noproxy '*' "http://127.0.0.1:$gateway_port/v1/replicas/$1" -H "authorization: Bearer $2" -d "$3"; }
announcement="{\"name\": \"llama-1\", \"url\": \"http://127.0.0.1:$server_port\"}"

block tenants: >portolan.yaml
start gateway "portolan serve"
await_start gateway http_ok "http://127.0.0.1:$gateway_port/readyz"
if is_served &>/dev/null; then die "a model without replicas was served"; fi
run "portolan models replica-tokens create"
epoch=$(status .epoch)
post register wrong "$announcement" | jq -e '.error.code == "invalid_api_key"' >/dev/null
post register "$(cat token)" "$announcement" | jq -e '.error.code == "probe_failed"' >/dev/null
status ".epoch == $epoch" >/dev/null
echo "PASS a wrong token and a failed probe change nothing"

start server llama-server
await_start server http_ok "http://127.0.0.1:$server_port/health"
began=$(now_ms)
probe_ms=$(post register "$(cat token)" "$announcement" | jq -e .probe_ms)
is_served >/dev/null
took=$(($(now_ms) - began))
echo "registration to first served request: $took ms, of which the probe took $probe_ms ms"
figure "registration to first response, without the probe" $((took - probe_ms)) ms '<=' 1000
run "curl -fsS http://127.0.0.1:8080/v1/replicas/register" >/dev/null
has_replicas 0 >/dev/null
echo "PASS a server registers and deregisters with HTTP calls"

start registrar "portolan models register"
await grep -q '^registered' registrar.log
is_served >/dev/null
run "portolan status" | grep 'llama-1 .* q-2026-01 .* device=cpu .* threads=1' >/dev/null
epoch=$(status .epoch)
portolan config apply -f portolan.yaml --mesh data --yes >/dev/null
if portolan config show --mesh data | grep llama-1 >/dev/null; then die "a registered replica was exported"; fi
# Longer than the timeout and the delay of a removal.
sleep 8
status ".epoch == $epoch" >/dev/null
is_served >/dev/null
echo "PASS portolan models register keeps it registered; heartbeats and apply make no epoch"

began=$(now_ms)
crash server
await has_replicas 0
figure "removal after kill -9, with timeout_s: 5" $(($(now_ms) - began)) ms '<=' 8000
echo "PASS a killed server is removed"

start server llama-server
await has_replicas 1
await is_served
echo "PASS the restarted server is registered again"

stop registrar
[ "$exit_status" = 0 ] || die "portolan models register exited with $exit_status after SIGTERM"
has_replicas 0 >/dev/null
echo "PASS SIGTERM deregisters it at once"

start registrar "portolan models register"
await has_replicas 1
run "portolan models replica-tokens list" >/dev/null
has_replicas 0 >/dev/null
await_exit registrar
[ "$exit_status" = 5 ] || die "portolan models register exited with $exit_status after its token was revoked"
echo "PASS revoking the token removes the replica and ends portolan models register"
