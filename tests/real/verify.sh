#!/usr/bin/env bash
# Runs the configuration and the commands of tests/real/examples/verify.md against llama.cpp, for chat and for embeddings; only the ports differ.
# It then gets one setting wrong at a time, which must fail that check.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
# shellcheck source=tests/real/peers/llama.sh
source "$PEERS/llama.sh"
find_portolan
page=$repository/tests/real/examples/verify.md
"$PEERS/llm.sh" install
"$PEERS/embed.sh" install
install_llama

enter_work_directory
chat_port='' embed_port=''
free_ports chat_port embed_port
export CHAT_KEY=the-key-of-the-chat-server APP_KEY=a-client-key-for-this-test-only

block() { awk -v fence="\`\`\`$1" '$0 == fence { inside = 1; next } inside && /^```/ { exit } inside' "$page"; }
is_served() {
    curl -fsS --noproxy '*' --max-time 60 -H "authorization: Bearer $APP_KEY" -H 'content-type: application/json' \
        -d '{"model": "small-chat", "max_tokens": 1, "messages": [{"role": "user", "content": "Hi"}]}' \
        "$gateway_url/v1/chat/completions" 2>/dev/null
}
is_refused() { ! is_served; }
verification() { portolan status --mesh data --json | jq -e ".verifications[] | select(.model == \"small-chat\") | $1"; }
verifies_with() { # an exit code, a model, and a condition on its report
    local status=0
    portolan models verify "$2" --mesh data --json >report.json 2>/dev/null || status=$?
    if [ "$status" = "$1" ] && jq -e "$3" report.json; then return 0; fi
    cat report.json >&2
    return 1
}
named() { echo "([.checks[] | select(.status == \"$1\") | .check] | join(\" \")) == \"$2\""; }

block yaml | sed "s/:8001/:$chat_port/; s/:8002/:$embed_port/" >portolan.yaml
start_gateway CHAT_KEY="$CHAT_KEY" APP_KEY="$APP_KEY" -f portolan.yaml
check "without its server, the model is inconclusive" await verification '.status == "inconclusive" and .blocked'
check "the command then exits with 7" verifies_with 7 small-chat "$(named inconclusive response)"

spawn_llama embed "$embed_port" --ctx-size 512 --model "$MODELS/all-minilm-l6-v2.gguf" --embeddings --batch-size 512 --ubatch-size 512
check "a model that has not passed is closed to clients" is_refused
spawn_llama chat "$chat_port" --ctx-size 512 --api-key "$CHAT_KEY" --model "$MODELS/smollm2-135m.gguf" --temp 0 \
    --jinja --chat-template-file "$PEERS/conf/chatml-tools.jinja"
# The model must first pass every check, on one thread.
REAL_WAIT=300 check "the model goes live by itself" await is_served

while read -ra words; do
    portolan "${words[@]:1}" | tee -a page.out || die "${words[*]} failed"
    echo "PASS ${words[*]}"
done < <(block sh)
for name in price caps authentication response streaming tools output_cap context rate_limits errors billing; do
    check "chat passes $name" grep -E "^pass +$name " page.out
done
check "the calls are billed to the mesh" grep -E '^ *small-embed .*0[.]0' page.out

# Each copy of a model has one wrong setting, and waives the slow checks that do not depend on it.
chat="region: local, url: 'http://127.0.0.1:$chat_port'"
embed="operations: [embeddings], price: {input: 1}, replicas: [{name: a, region: local, url: 'http://127.0.0.1:$embed_port'}]"
cat >wrong.yaml <<YAML
models:
  - {name: wrong-key, price: {input: 1, output: 1}, context: 512, replicas: [{name: a, $chat, credential: another-key}]}
  - name: wrong-context
    price: {input: 1, output: 1}
    context: 4096
    replicas: [{name: a, $chat, credential: {env: CHAT_KEY}}]
    verify: {skip: [tools, streaming, output_cap]}
  - {name: wrong-tokenizer, tokenizer: cl100k_base, $embed}
YAML
portolan config apply -f wrong.yaml --yes --mesh data >/dev/null
check "a wrong key fails authentication" verifies_with 6 wrong-key "$(named fail authentication)"
check "too large a context fails" verifies_with 6 wrong-context "$(named fail context)"
check "another model's tokenizer fails" verifies_with 6 wrong-tokenizer 'any(.checks[]; .check == "tokenizer" and .status == "fail")'

stop chat
check "an outage is inconclusive, and the model stays live" verifies_with 7 small-chat '.not_live == null'
