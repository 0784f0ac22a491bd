#!/usr/bin/env bash
# What uploads of 100 MB, and answers of as much, cost each node in memory: the rise of its peak resident size, for each call.
#   [PORTOLAN=executable] uploads.sh [CALLS_AT_ONCE]
set -euo pipefail
calls=${1:-8} portolan=${PORTOLAN:-} load=unused
# shellcheck source=mesh.sh
. "$(dirname "${BASH_SOURCE[0]}")/mesh.sh"

mkfifo "$dir/port"
python3 - >"$dir/port" 2>/dev/null <<'END' &
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
class Sink(BaseHTTPRequestHandler):
    def do_POST(self):
        left, speaks = int(self.headers["content-length"]), self.path.endswith("speech")
        while left and (read := self.rfile.read(min(left, 65536))):
            left -= len(read)
        self.send_response(200)
        self.end_headers()
        for piece in [bytes(100_000)] * 1000 if speaks else [b'{"text":""}']:
            self.wfile.write(piece)
server = ThreadingHTTPServer(("127.0.0.1", 0), Sink)
print(server.server_port, flush=True)
server.serve_forever()
END
restarted+=($!)
sink=http://127.0.0.1:$(head -1 "$dir/port")
cat >"$dir/models.yaml" <<END
providers: [{name: sink, base_url: "$sink"}]
models:
  - {name: peer, operations: [transcriptions, speech], price: {input: 0}, replicas: [{name: a, region: us, url: "$sink"}]}
  - {name: relayed, operations: [transcriptions], price: {input: 0}, provider: sink}
END
operate config apply -f "$dir/models.yaml" >/dev/null
head -c 100000000 /dev/urandom >"$dir/large"
head -c 1000 /dev/urandom >"$dir/small"
edge=$(fact '.nodes[] | select(.name == "edge-eu") | .plain')
ask() { curl -fsS -o /dev/null -H "authorization: Bearer $key" "$edge/v1/audio/$1" "${@:2}"; }
peak() { awk '/^VmHWM/ { print $2 }' "/proc/$1/status"; }
measure() { # label, then what to ask
    local -A before
    local asking=() pid
    for pid in $(fact '.nodes[].pid'); do echo 5 >"/proc/$pid/clear_refs" && before[$pid]=$(peak "$pid"); done
    SECONDS=0
    for _ in $(seq "$calls"); do ask "${@:2}" & asking+=($!); done
    for pid in "${asking[@]}"; do wait "$pid"; done
    printf '%s, %s at once, %s s; KiB a call:' "$1" "$calls" "$SECONDS"
    fact '.nodes[] | "\(.name) \(.pid)"' | while read -r name pid; do printf ' %s %s' "$name" $((($(peak "$pid") - before[$pid]) / calls)); done
    echo
}
for model in peer relayed; do
    ask transcriptions -F "file=@$dir/small" -F "model=$model" --retry 5 --retry-all-errors 2>/dev/null
    measure "upload, $model" transcriptions -F "file=@$dir/large" -F "model=$model"
done
measure "speech, peer" speech -H 'content-type: application/json' -d '{"model":"peer","input":"a"}'
