#!/usr/bin/env bash
# The Helm chart and the Kubernetes placement driver against a real API server, etcd and controller manager, with the restricted
# pod standard enforced. kubelet.py runs the pods as local processes. Needs root; nothing has a route out of its namespaces.
#
# Usage: kubernetes.sh [templates] [upgrades] [chart] [join] [access] [placement] [models]     (default: all)
# ONLY limits `upgrades` to the changes whose labels match it.
# shellcheck disable=SC2329 # `await` and `check` call functions by name.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
# shellcheck source=tests/real/peers/pebble.sh
source "$PEERS/pebble.sh"
# shellcheck source=tests/real/peers/llama.sh
source "$PEERS/llama.sh"
tools=$REAL_HOME/conda-kubernetes
chart=$repository/deploy/helm/portolan

if [ $$ != 1 ]; then
    [ "$(id -u)" = 0 ] || die "run this as root: it creates network namespaces and changes users"
    find_portolan
    cd "$repository"
    from_apt ip iproute2
    if [ ! -e "$tools/installed" ]; then
        micromamba create --yes --quiet --prefix "$tools" --override-channels -c conda-forge \
            kubernetes-helm kubernetes-server kubernetes-client etcd
        touch "$tools/installed"
    fi
    from_conda helm-3 kubernetes-helm=3
    from_apt dig dnsutils
    from_apt socat socat
    install_pebble
    [ $# != 0 ] || set -- templates upgrades chart join access placement models
    create_work_directory
    chmod 755 "$work"
    for part in "$@"; do
        data=$(mktemp -d "$work/$part-XXX")
        [ "$part" != upgrades ] || git archive --prefix=released/ 3a46406f:deploy/helm/portolan | tar -x -C "$data"
        if [ "$part" = models ]; then
            "$PEERS/llm.sh" install
            install_llama
        fi
        # All processes end with the PID namespace.
        unshare --net --mount --pid --fork --kill-child --mount-proc env -i "PATH=$tools/bin:$PATH" "HOME=$data" \
            "REAL_HOME=$REAL_HOME" "REAL_WAIT=$REAL_WAIT" "ONLY=${ONLY:-}" "PORTOLAN=$PORTOLAN" tests/real/kubernetes.sh "$part"
    done
    exit
fi

kubelet=$repository/tests/real/kubelet.py
upgrades=$repository/tests/real/chart/upgrades.py
work=$HOME
cd "$work"
key=a-client-key-for-this-test-only
export PORTOLAN_ADMIN=portolan-admin.eu.svc.cluster.local:7500 PORTOLAN_CREDENTIALS=$HOME/operator

lan() { nsenter --net=/run/netns/lan "$@"; }
portolan() { lan "$PORTOLAN" "$@"; }
shows() { portolan "${@:2}" --json | tee log/shown | jq -e "$1" || { cat log/shown && false; }; }
get() { curl -fsS --cacert certs/apiserver.crt -H 'authorization: Bearer test-token' "https://127.0.0.1:6443/$1"; }
has() { get "$2" | jq -e "$1"; }
address() { get "api/v1/namespaces/$1/pods/portolan-$2" | jq -er .status.podIP; }
addresses() { get api/v1/pods | jq -r '.items[].status.podIP' | sort; }
is_rolled_out() {
    has '[.items[] | .status.observedGeneration == .metadata.generation and
        ([.spec.replicas, .status.replicas, .status.readyReplicas, .status.updatedReplicas] | unique | length == 1)] | all' \
        apis/apps/v1/statefulsets
}
release() { helm upgrade --install portolan "$chart" -n "$1" -f mesh.yaml --set "region=$1" "${@:2}" >>log/helm.log; }
request() { # URL, the body's fields, options of curl
    lan curl -fsS -m 100 "$1/v1/chat/completions" -H "authorization: Bearer $key" -H content-type:application/json \
        -d '{"messages": [{"role": "user", "content": "'"$(seq -s ' ' 40)"'"}], '"$2}" "${@:3}"
}
serves() { request "http://$(address "$1" "$2"):8080" '"model": "m", "max_tokens": 8' | jq -e '.usage.completion_tokens > 0'; }

start_api_server() {
    mkdir -p log hosts
    touch hosts/{eu,us,models} exits
    mount -t tmpfs none /run
    mount --bind hosts/eu /etc/hosts
    ip link set lo up
    ip netns add lan
    ip -n lan link set lo up
    ip -n lan link add name pods address 02:00:00:00:00:01 up type bridge
    ip -n lan address add 10.244.0.1/24 dev pods
    ip -n lan address add 10.96.0.1/32 dev pods
    openssl genrsa -out sa.key 2048 2>/dev/null
    echo test-token,admin,1,system:masters >tokens.csv
    etcd --data-dir /run/etcd --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 \
        --listen-peer-urls http://127.0.0.1:2380 --initial-advertise-peer-urls http://127.0.0.1:2380 \
        --initial-cluster default=http://127.0.0.1:2380 &>log/etcd.log &
    kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 --advertise-address=127.0.0.1 \
        --endpoint-reconciler-type=none --secure-port=6443 --cert-dir=certs --token-auth-file=tokens.csv --authorization-mode=RBAC \
        --service-cluster-ip-range=10.96.0.0/24 --service-account-key-file=sa.key --service-account-signing-key-file=sa.key \
        --service-account-issuer=https://127.0.0.1:6443 &>log/apiserver.log &
    check "the API server is ready" await get readyz
    export KUBECONFIG=$HOME/kubeconfig
    install -m 600 /dev/stdin "$KUBECONFIG" <<YAML
clusters: [{name: c, cluster: {server: "https://127.0.0.1:6443", certificate-authority: $HOME/certs/apiserver.crt}}]
users: [{name: u, user: {token: test-token}}]
contexts: [{name: c, context: {cluster: c, user: u}}]
current-context: c
YAML
}

start_cluster() {
    start_api_server
    kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port=0 --root-ca-file=certs/apiserver.crt \
        --controllers=statefulset,deployment,replicaset,disruption,serviceaccount,root-ca-cert-publisher &>log/controllers.log &
    for namespace in eu us models; do
        kubectl create namespace "$namespace"
        kubectl label namespace "$namespace" pod-security.kubernetes.io/enforce=restricted
    done >/dev/null
    check "the controllers run" await get api/v1/namespaces/eu/configmaps/kube-root-ca.crt
    python3 "$kubelet" "$HOME" "$PORTOLAN" &
    portolan nodes pki init --mesh test >/dev/null
    portolan nodes pki issue --role operator --region eu --node alice --out operator >/dev/null
    portolan nodes pki seal-key --out seal.keys >/dev/null
}

create_secrets() { # region, members
    kubectl -n "$1" create secret generic portolan-seal-keys --from-file seal.keys
    for member in "${@:2}"; do
        portolan nodes pki issue --role central --region "$1" --node "$member" --out "$member"
        kubectl -n "$1" create secret generic "$member" --from-file "$member"
    done
} >/dev/null

create_token() { portolan nodes join-tokens create --role edge --region "$1" --ttl 365d >token; }

admit_edges() { # regions
    check "central has a leader, and signs certificates" await portolan nodes pki delegate --dir pki
    for region in "$@"; do
        check "a token for $region" await create_token "$region"
        kubectl -n "$region" create secret generic portolan-join-token --from-file token >/dev/null
    done
    check "all pods are ready" await is_rolled_out
}

apply() { # the model, further fields of the key
    portolan config apply -f - >/dev/null <<YAML
models: [{name: m, context: 8192, price: {input: 1, output: 2}, $1}]
tenants: [{name: t}]
apps: [{tenant: t, name: a}]
keys: [{name: k, tenant: t, app: a, secret: $key${2:+, $2}}]
budgets: [{name: b, tenant: t, unit: usd, window: month, limit: 100}]
YAML
}

test_templates() {
    local all=edge.autoscaling.enabled=true,edge.tls.acme=api,ipv6=true,edge.service.type=LoadBalancer,placement.enabled=true
    all+=',placement.nodes[0].name=a,placement.nodes[0].gpus=8,edge.meshServices.enabled=true,edge.meshServices.domain=mesh.test'
    all+=,central.clickhouse.url=https://rows.test,central.clickhouse.passwordSecret=rows,central.clickhouse.caSecret=rows-ca
    all+=,edge.bucket.name=objects,edge.bucket.endpoint=https://s3.test,edge.bucket.credentialSecret=s3
    check "the chart lints" helm lint --strict "$chart"
    check "the chart lints with all options" helm lint --strict "$chart" --set "$all,podMonitor.enabled=true"
    helm template all "$chart" -n eu --set "$all" >all.yaml
    check "the API server accepts all options" kubectl create --dry-run=server --validate=strict --warnings-as-errors -f all.yaml
    check "rendering is repeatable" cmp all.yaml <(helm template all "$chart" -n eu --set "$all")
    while read -r values message; do
        check "$values is refused" fails_with "$message" helm template p "$chart" --set "$values"
    done <<'CASES'
edge.replica=3 'replica' not allowed
edge.drainSeconds=0 /edge/drainSeconds
region=eu members[0].address: is required
edge.tls.acme=a,edge.tls.secretName=b exclude each other
edge.meshServices.enabled=true edge.meshServices.domain: is required
edge.bucket.name=objects edge.bucket.region: is required
placement.enabled=true placement.nodes: is required
edge.ingress.enabled=true edge.ingress.host: is required
console.httpRoute.enabled=true needs parentRefs and host
edge.clientAddress=proxy-protocol edge.trustedProxies: is required
edge.dns.zone=mesh.test edge.geo.databases: is required
central.acme.directory=https://ca.test acceptTerms: must be true
edge.storage.persistent=false,edge.meshServices.enabled=true need fixed names
join.tokenSecret=t join.address: is required
join.tokenSecret=t,join.address=a.test,edge.autoscaling.enabled=true edge.autoscaling: does not apply
CASES
    check "the pod standard is enforced" fails_with 'violates PodSecurity' kubectl -n eu run root --image none --dry-run=server
}

test_chart() {
    cat >mesh.yaml <<'YAML'
members:
  - {id: 1, name: central-eu-1, region: eu, address: "central-eu-1.mesh.test:7400"}
  - {id: 2, name: central-eu-2, region: eu, address: "central-eu-2.mesh.test:7400"}
  - {id: 3, name: central-us-1, region: us, address: "central-us-1.mesh.test:7400"}
central:
  meshServices: {enabled: true, annotations: &names {external-dns.alpha.kubernetes.io/hostname: "{name}.mesh.test"}}
edge:
  lameDuckSeconds: 1
  meshServices: {enabled: true, domain: mesh.test, annotations: *names}
YAML
    create_secrets eu central-eu-1 central-eu-2
    create_secrets us central-us-1
    release eu
    release us --set edge.replicas=1
    admit_edges eu us
    lan "$PORTOLAN" nodes demo --listen 10.244.0.1:8000 --tokens-per-s 20 &>log/demo.log &
    check "central accepts a model" await apply 'replicas: [{name: r, region: eu, url: "http://10.244.0.1:8000"}]'
    check "an edge serves" await serves eu edge-1
    check "another region's edge serves through it" await serves us edge-0
    check "the disruption budgets allow one pod each" await has '[.items[].status.disruptionsAllowed] == [1, 1, 1, 1]' \
        apis/policy/v1/poddisruptionbudgets
    test_scale_down
    test_upgrade
    test_new_addresses
    check "every node exited with code 0" test -z "$(grep -Ev ' (join [0-9-]+|0)$' exits)"
}

test_join() {
    local before
    unset PORTOLAN_ADMIN PORTOLAN_CREDENTIALS
    export PORTOLAN_MESH=$HOME/first
    cat >mesh.yaml <<'YAML'
join:
  tokenSecret: portolan-join
  address: us.mesh.test
  service: {annotations: {external-dns.alpha.kubernetes.io/hostname: us.mesh.test}}
  publicAddresses: [192.0.2.1]
edge: {lameDuckSeconds: 1, trustedProxies: [10.244.0.1]}
YAML
    portolan serve --data first --region eu --advertise 10.244.0.1 &>log/first.log &
    portolan nodes demo --listen 10.244.0.1:8000 &>log/demo.log &
    check "the first machine accepts a model" await apply 'replicas: [{name: r, region: eu, url: "http://10.244.0.1:8000"}]'
    portolan regions add us >token
    kubectl -n us create secret generic portolan-join --from-file token >/dev/null
    release us
    check "the pod joins" await is_rolled_out
    check "it serves" await serves us machine-0
    before=$(address us machine-0)
    has_moved() { is_rolled_out && [ "$(address us machine-0)" != "$before" ]; }
    kubectl -n us delete secret/portolan-join pod/portolan-machine-0 --wait=false >/dev/null
    check "it returns at a new address, without the token" await has_moved
    check "it is the same member" await shows '[.members[] | select(.reachable).name] == ["serve-central", "us-1-central"]' status
    check "it serves again" await serves us machine-0
}

test_scale_down() {
    local edge stream metric
    edge=$(address eu edge-1)
    metric=$(helm template p "$chart" --set edge.autoscaling.enabled=true | awk '$1 == "metric:" { getline; print $2 }')
    is_counted() { lan curl -fsS "http://$edge:9100/metrics" | grep -x "$metric 1"; }
    check "the edge holds credit" await shows '[.. | objects | select(.edge? == "edge-eu-1")] | length > 0' leases
    request "http://$edge:8080" '"model": "m", "stream": true, "max_tokens": 100' >stream &
    stream=$!
    check "the autoscaler's metric counts a request in flight" await is_counted
    kubectl -n eu scale statefulset portolan-edge --replicas 1 >/dev/null
    wait "$stream"
    check "a stream outlasts the scale-down" grep -F '[DONE]' stream
    check "the edge is scaled away" await is_rolled_out
    check "it has left the mesh" await shows '[.. | strings | select(. == "edge-eu-1")] == []' status
    check "it has returned its credit" await shows '[.. | objects | select(.edge? == "edge-eu-1")] == []' leases
    check "the ledger balances" await portolan budgets ledger check
    rm -r claims/eu/data-portolan-edge-1
    kubectl -n eu scale statefulset portolan-edge --replicas 2 >/dev/null
    check "it joins again with an empty volume, and serves" await serves eu edge-1
}

test_upgrade() {
    local api=portolan-api.eu.svc.cluster.local
    serves_tls() {
        request "https://$api:8080" '"model": "m", "max_tokens": 8' --cacert pki/listeners-ca.pem -D - | grep -i '^alt-svc: h3=":444"'
    }
    portolan nodes pki listener --name "$api" --out listener >/dev/null
    kubectl -n eu create secret tls api --cert listener/listener.pem --key listener/listener.key >/dev/null
    check "an upgrade that reorders members is refused" fails_with 'would move to another pod' release eu \
        -f <(sed -n '1p; 2h; 3{p;x;p}; 4p' mesh.yaml)
    echo 'bootstrap: false' >>mesh.yaml
    release eu
    release us --set edge.replicas=1
    check "an upgrade ends the bootstrap" await is_rolled_out
    release eu --set edge.tls.secretName=api --set-string 'edge.extraConfig=debug = false'
    check "an upgrade to TLS rolls out" await is_rolled_out
    check "the edges serve TLS and offer HTTP/3" await serves_tls
    check "the Service has TCP and UDP" has '[.spec.ports[] | "\(.port)/\(.protocol)"] == ["443/TCP", "444/UDP"]' \
        api/v1/namespaces/eu/services/portolan-api
    helm -n eu rollback portolan >>log/helm.log
    check "a rollback rolls out" await is_rolled_out
    check "the edges serve cleartext again" await serves eu edge-0
}

test_new_addresses() {
    addresses >before
    have_moved() { is_rolled_out && [ -z "$(addresses | comm -12 before -)" ]; }
    kubectl -n us delete secret portolan-join-token >/dev/null
    # Edges first, so that they can settle with central. The paused kubelet starts no pod until all have stopped.
    touch paused
    for component in edge central; do
        # kubectl's own wait may never end if the StatefulSet reuses a pod's name at once.
        kubectl delete pods -A -l "app.kubernetes.io/component=$component" --wait=false >/dev/null
        check "all $component pods stop" await has 'all(.items[]; .spec.nodeName == null)' \
            "api/v1/pods?labelSelector=app.kubernetes.io/component%3D$component"
    done
    rm paused
    check "all pods restart on new addresses" await have_moved
    check "central accepts a change" await apply 'output_cap: 512, replicas: [{name: r, region: eu, url: "http://10.244.0.1:8000"}]'
    check "an edge serves again" await serves eu edge-0
    check "another region's edge serves again" await serves us edge-0
    check "the ledger balances" await portolan budgets ledger check
}

# The console, a trusted proxy and edges without volumes.
test_access() {
    local api=portolan-api.eu.svc.cluster.local console=http://portolan-console.eu.svc.cluster.local:7600 token
    serves_client() { request "http://$api:8080" '"model": "m", "max_tokens": 1' -H "x-forwarded-for: $1"; }
    cat >mesh.yaml <<'YAML'
members: [{id: 1, name: central-1, region: eu}]
edge:
  replicas: 1
  lameDuckSeconds: 1
  trustedProxies: [10.244.0.1]
  ingress: {enabled: true, host: api.mesh.test}
YAML
    create_secrets eu central-1
    release eu --set edge.storage.persistent=false
    admit_edges eu
    lan "$PORTOLAN" nodes demo --listen 10.244.0.1:8000 &>log/demo.log &
    apply 'replicas: [{name: r, region: eu, url: "http://10.244.0.1:8000"}]' 'allowed_ips: [192.0.2.7]'
    check "an edge without a volume serves the client behind a trusted proxy" await serves_client 192.0.2.7
    check "it refuses another client of that proxy" fails_with 'error: 40' serves_client 192.0.2.8
    check "only central has a volume" has '.items | length == 1' api/v1/persistentvolumeclaims
    kubectl -n eu delete pods -l app.kubernetes.io/component=edge >/dev/null
    check "its replacement serves" await serves_client 192.0.2.7
    check "the ledger balances" await portolan budgets ledger check
    token=$(portolan auth tokens create browser --role admin 2>/dev/null)
    check "the console needs a sign-in" fails_with 401 lan curl -fsS "$console/v1/status"
    check "an admin token signs in to it" lan curl -fsS "$console/v1/console/session" -H "x-portolan-console: 1" \
        -H "origin: $console" --json "{\"token\": \"$token\"}"
    test_acme
}

# Pebble resolves names at the edges' GeoDNS, so both kinds of challenge pass through the chart's listeners.
test_acme() {
    balance() { # socat's protocol, Service, port; imitates a load balancer at 10.244.0.1
        local target
        target=$(get "api/v1/namespaces/eu/services/portolan-$2" | jq -e "first(.spec.ports[] | select(.port == $3)).targetPort")
        lan socat "$1-LISTEN:$3,bind=10.244.0.1,fork,reuseaddr" "$1:$(address eu edge-0):$target" &>>log/socat.log &
    }
    resolves() { lan dig +short +time=1 @10.244.0.1 api.mesh.test "$@" | grep -x 10.244.0.1; }
    write_places
    portolan nodes pki listener --name 10.244.0.1 --out pebble >/dev/null
    kubectl -n eu create secret generic places --from-file places.mmdb >/dev/null
    kubectl -n eu create secret generic acme-ca --from-file ca.crt=pki/listeners-ca.pem >/dev/null
    cat >>mesh.yaml <<'YAML'
  tls: {acme: api, clientCertificates: true}
  volumes: [{name: geo, secret: {secretName: places}}]
  volumeMounts: [{name: geo, mountPath: /geo}]
  geo: {databases: [/geo/places.mmdb]}
  dns:
    zone: mesh.test
    nameServers: [ns.other.test]
    regions: [{name: eu, at: [50, 8.7], edges: [{name: edge-eu-0, addresses: &public [10.244.0.1]}, {name: edge-eu-1, addresses: *public}]}]
    names: [{name: api.mesh.test}]
YAML
    release eu
    check "edges with volumes replace the others, and are ready without a certificate" await is_rolled_out
    balance UDP4 dns 53
    balance TCP4 dns 53
    balance TCP4 api 80
    balance TCP4 api 443
    check "GeoDNS answers" await resolves
    check "GeoDNS answers over TCP" resolves +tcp
    jq -n '{pebble: {listenAddress: "10.244.0.1:14000", managementListenAddress: "10.244.0.1:15000", httpPort: 80, tlsPort: 443,
        certificate: "pebble/listener.pem", privateKey: "pebble/listener.key"}}' >pebble.json
    lan env PEBBLE_VA_NOSLEEP=1 "$pebble" -config pebble.json -dnsserver "$(address eu edge-0):8053" &>log/pebble.log &
    check "Pebble runs" await lan curl -fsS --cacert pki/listeners-ca.pem -o root.pem https://10.244.0.1:15000/roots/0
    cat >>mesh.yaml <<'YAML'
console:
  ingress: {enabled: true, host: console.mesh.test, tlsSecret: console}
  trustedProxies: [10.244.0.1]
central:
  acme:
    directory: https://10.244.0.1:14000/dir
    acceptTerms: true
    caSecret: acme-ca
    certificates: [{name: api, domains: [api.mesh.test], challenge: http-01}, {name: all, domains: ["*.mesh.test"], generation: 1}]
YAML
    release eu
    check "the edges serve a certificate from HTTP-01" await request https://api.mesh.test '"model": "m", "max_tokens": 1' \
        --cacert root.pem --resolve api.mesh.test:443:10.244.0.1 -H 'x-forwarded-for: 192.0.2.7'
    check "DNS-01 gives a wildcard" await shows '[.certificates[].state] == ["valid", "valid"]' status
}

test_placement() {
    local account=system:serviceaccount:eu:portolan-placement first
    local placed='serving: {speed: {first_token_ms: 100, prefill_tokens_per_s: 5000, decode_tokens_per_s: 100, slots: 8},
        placement: {weights_gb: 1, load_s: 60}}'
    pods() { get api/v1/namespaces/models/pods | jq -c "[.items[] | $1]"; }
    are_pods() { [ "$(pods "$1")" = "$2" ]; }
    are_stages() { shows "[.fleets.eu.replicas[].stage] == $1" placement status; }
    cat >mesh.yaml <<'YAML'
members: [{id: 1, name: central-1, region: eu}]
edge: {replicas: 1}
placement: {enabled: true, nodes: [{name: gpu-1, gpus: 2, gpuGb: 24, gpuType: l4}]}
YAML
    kubectl -n models create -f - >/dev/null <<'YAML'
apiVersion: apps/v1
kind: Deployment
metadata: {name: m-v1}
spec:
  replicas: 0
  selector: {matchLabels: {app: m}}
  template:
    metadata: {labels: {app: m}}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 65532, runAsGroup: 65532, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: server
          image: localhost/portolan
          args: [demo, "--listen=0.0.0.0:8000", --tokens-per-s=1]
          ports: [{name: api, containerPort: 8000}]
          readinessProbe: {tcpSocket: {port: api}}
          resources: {limits: {example.com/gpu: 1}}
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
YAML
    create_secrets eu central-1
    release eu
    admit_edges eu
    check "the driver cannot delete pods" fails_with no kubectl auth can-i delete pods -n models --as "$account"
    check "the driver cannot change the mesh's pods" fails_with no kubectl auth can-i patch pods -n eu --as "$account"
    check "the driver reports" await are_stages '[]'
    apply "$placed"
    portolan models placement apply --no-wait >/dev/null
    check "the driver starts a pod" await are_stages '["ready"]'
    answers() { request "http://$(address eu edge-0):8080" '"model": "m", "max_tokens": 1'; }
    check "the pod serves" await answers
    first=$(pods .metadata.name)

    # The stream keeps the replica draining until a second pod waits for its GPU.
    request "http://$(address eu edge-0):8080" '"model": "m", "stream": true, "max_tokens": 90' -N 2>/dev/null |
        { until [ -e enough ] || ! read -r; do echo "$REPLY"; done >stream; } &
    check "a stream has begun" await test -s stream
    apply 'replicas: [{name: r, region: eu, url: "http://10.244.0.1:8000"}]'
    check "the replica drains" await are_stages '["draining"]'
    apply "$placed"
    portolan models placement apply --no-wait >/dev/null
    check "a second pod is pending" await has '.items | length == 2' api/v1/namespaces/models/pods
    check "the status names the pending pod" await shows '.fleets.eu.troubles[0] | test("m-v1-.*Pending")' placement status
    touch enough
    check "the new replica is ready" await are_stages '["ready"]'
    check "Kubernetes removed the pending pod, and kept the drained one" are_pods .metadata.name "$first"
    check "the kept pod is not marked" are_pods '.metadata.annotations // {}' '[{}]'
    check "the kept pod serves" await answers

    kubectl -n models delete pods --all >/dev/null
    # Sooner than the replacement of a replica that merely fails.
    REAL_WAIT=50 check "a deleted pod is replaced" await answers
    check "one replica remains" await are_stages '["ready"]'
    check "one pod remains" has '.items | length == 1' api/v1/namespaces/models/pods
    apply 'replicas: [{name: r, region: eu, url: "http://10.244.0.1:8000"}]'
    check "the driver stops the last pod" await are_pods . '[]'
}

test_models() {
    check "the API server has a name" await grep kubernetes.default.svc /etc/hosts
    lan env "MODEL=$MODELS/smollm2-135m.gguf" python3 "$repository/tests/real/servers/many_models.py" "$HOME"
}

case $1 in
upgrades)
    start_api_server
    kubectl create namespace us >/dev/null
    python3 "$upgrades" "$chart" released "$REAL_HOME/conda-kubernetes-helm-3/bin/helm" "$ONLY"
    ;;
templates | chart | join | access | placement | models)
    start_cluster
    "test_$1"
    ;;
*) die "usage: $0 [templates] [upgrades] [chart] [join] [access] [placement] [models]" ;;
esac
