#!/usr/bin/env bash
# Runs the configuration and the commands of tests/real/examples/rollout.md against two llama.cpp servers; only the ports differ. The canary's
# first server has too small a context, and must be rolled back by itself. Its second is sound, and is promoted. The third rollout
# loses its server. No client request may fail at any time.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
# shellcheck source=tests/real/peers/llama.sh
source "$PEERS/llama.sh"
find_portolan
page=$repository/tests/real/examples/rollout.md
"$PEERS/llm.sh" install
install_llama

enter_work_directory
export PORTOLAN_MESH=$work/data
old_port='' new_port=''
free_ports old_port new_port

start_llama() { spawn_llama "$1" "$2" --model "$MODELS/smollm2-135m.gguf" --ctx-size "$3"; } # old or new, port, context in tokens
documented() { # runs the page's command that starts with these words, and appends further arguments
    local words
    read -ra words < <(grep -m 1 "^portolan $1" "$page") || die "$page has no command \`portolan $1\`"
    portolan "${words[@]:1}" "${@:2}"
}
shows() { portolan routes rollout status "$1" --json | jq -e "$2"; }

key=a-client-key-for-this-test-only
# About 300 tokens, which the servers cache.
system=$(printf 'Be brief. %.0s' $(seq 100))
send() { # prints the status and the ID of a request of this user
    jq -n --arg system "$system" --arg user "$1" \
        '{model: "assistant", user: $user, max_tokens: 1, messages: [{role: "system", content: $system}, {role: "user", content: "Hi"}]}' |
        curl -sS --noproxy '*' --max-time 60 -o /dev/null -w '%{http_code} %header{x-request-id}\n' -H "authorization: Bearer $key" \
            -H 'content-type: application/json' -d @- "$gateway_url/v1/chat/completions"
}
is_served_by() {
    local request
    read -r _ request < <(send ann | tee -a statuses)
    await portolan usage receipts "$request"
    portolan usage receipts "$request" --json | jq -e --arg model "$1" '.receipts[0].values.model == $model'
}
start_load() {
    for ((user = 0; ; user++)); do
        [ ! -e stop ] || break
        send "user-$user" || echo "no response"
        sleep 0.05
    done >>statuses &
    track load
}

# shellcheck disable=SC2016 # The backticks are Markdown's.
sed -n '/^```yaml$/,/^```$/{/^```/!p}' "$page" | sed "s/:8081/:$old_port/; s/:8082/:$new_port/" >models.yaml
cat >clients.yaml <<EOF
tenants: [{name: acme}]
apps: [{tenant: acme, name: web}]
keys: [{name: web, tenant: acme, app: web, secret: $key}]
EOF
start_llama old "$old_port" 2048
start_llama new "$new_port" 256
start_gateway -f models.yaml -f clients.yaml
check "the baseline serves" is_served_by chat-v1

documented "rollout start v2 "
start_load
check "the bad canary is rolled back by itself, for its failures" \
    await shows v2 '.phase == "aborted" and .by == "rollout" and (.note | test("failures"))'
check "waiting for it ends with exit code 6" exits_with 6 '' documented "rollout status v2 "
documented "usage --rollout v2 "
by_arm() { documented "usage --rollout v2 " --json | jq -e '[.rows[].values | [.arm, .model]] == [["baseline", "chat-v1"], ["canary", "chat-v1"]]'; }
check "usage shows that the baseline served both arms" await by_arm
check "unchanged files do not revive it" exits_with 0 "Nothing to change" portolan config apply -f models.yaml --yes

stop new
start_llama new "$new_port" 2048
# Both servers share the processor with everything else, so their times say little.
portolan routes rollout start sound --baseline chat-v1 --canary chat-v2 --steps 25,50 --dwell 2s --min-calls 10 --max-harm 40 --ignore first_byte
check "a sound canary is promoted by itself" exits_with 0 '' portolan routes rollout status sound --wait 90s
check "unchanged files keep the promotion, and say so" exits_with 0 "rollout sound is promoted" portolan config apply -f models.yaml --yes
check "the canary serves everyone" is_served_by chat-v2
check "removing the canary is refused with the fix" fails_with "portolan routes rollout abort sound" portolan config delete model chat-v2 --yes
portolan routes rollout rollback sound >/dev/null
sleep 1
is_served_by chat-v1 >/dev/null && late=0 || late=1
figure "at the canary a second after a rollback" "$late" requests '<=' 0
check "the baseline serves after a rollback" await is_served_by chat-v1

documented "rollout start v2b " >/dev/null
check "a listed tenant gets the canary" await is_served_by chat-v2
documented "rollout set v2b " >/dev/null
check "setting the share pauses the steps" shows v2b '.phase == "paused" and .share == 10'
documented "rollout resume v2b" >/dev/null
check "promotion without evidence needs force" fails_with "--force" portolan routes rollout promote v2b
documented "rollout promote v2b " >/dev/null
documented "rollout abort v2b" >/dev/null
check "a promoted rollout is aborted" shows v2b '.phase == "aborted" and .share == 0'

portolan routes rollout start lost --baseline chat-v1 --canary chat-v2 --tenant acme >/dev/null
crash new
check "a canary whose server is killed is aborted" exits_with 6 '' portolan routes rollout status lost --wait 60s
check "as unavailable" shows lost '.phase == "aborted" and (.note | test("unreachable"))'
documented "rollout list"

touch stop
await_exit load
all_succeeded() { [ -s statuses ] && ! grep -v '^200 ' statuses >&2; }
check "all $(wc -l <statuses) client requests succeeded" all_succeeded
