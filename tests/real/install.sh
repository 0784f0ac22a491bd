#!/usr/bin/env bash
# Builds the packages and the image from $PORTOLAN, and serves a request from each, outside the checkout.
# Arguments choose parts: tarball deb deb_setup deb_join image compose compose_join, and only by name: download registry.
# Nothing is installed into this machine but the tools.
# shellcheck source=tests/real/install/common.sh
source "$(dirname "${BASH_SOURCE[0]}")/install/common.sh"
peers=${REAL_HOME:-$HOME/.cache/portolan/peers}
compose_prefix=$peers/compose
debian=$peers/debian-bookworm
helm_prefix=$peers/conda-kubernetes-helm-3
release=$repository/deploy/package/release.sh
DOWNLOADS=http://127.0.0.1:8100

# Sends later changes of the system to memory, where only this namespace sees them.
overlay_system() {
    mkdir -p layers
    mount -t tmpfs tmpfs layers
    for directory in etc usr var; do
        mkdir layers/$directory{,.work}
        mount -t overlay overlay -o "lowerdir=/$directory,upperdir=layers/$directory,workdir=layers/$directory.work" /$directory
    done
    mount -t tmpfs tmpfs /run
}

# Fails if a page of the manual in the directory $1 links to a file that was not installed.
check_manual_links() {
    PYTHONPATH=$repository/tests/docs python3 -B - "$1" <<'EOF'
import links, pathlib, sys
pages = list(pathlib.Path(sys.argv[1]).rglob("*.md"))
missing = [f"{page}: {file}" for page in pages for file, _ in links.local_links(page) if not file.is_file()]
assert pages and not missing, missing
EOF
}

check_tarball() {
    (cd dist && sha256sum --quiet -c SHA256SUMS)
    overlay_system
    tar -xzf dist/*.tar.gz -C /usr/local --strip-components 1 --no-overwrite-dir
    systemd-sysusers 2>>sysusers.log
    getent passwd portolan >/dev/null
    systemd-analyze verify --man=no --recursive-errors=no /usr/local/lib/systemd/system/portolan.service
    cmp /usr/local/share/portolan/config.yaml "$repository/deploy/config.yaml"
    check_manual_links /usr/local/share/doc/portolan
    grep -q '^rustls v' /usr/local/share/doc/portolan/THIRD-PARTY-LICENSES
    jq -e '.components | map(.name) | contains(["rustls", "js-yaml"])' dist/*.cdx.json >/dev/null
    grep -q '^ExecStart=/usr/local/bin/portolan' /usr/local/lib/systemd/system/portolan.service
    "$repository/tests/real/archive.sh" dist/*.tar.gz >>archive.log
    serves_once /usr/local/bin/portolan
    echo "PASS the tarball serves a request"
}

# Runs the shell command $1 in the clean Debian, as a user without privileges.
as_user() { chroot --userspec 1000:1000 clean env -i -C /home/user HOME=/home/user PATH=/usr/bin sh -c "$1"; }

check_download() {
    mkdir -p release/checksums clean{,.changes}
    mount -t tmpfs tmpfs clean.changes
    mkdir clean.changes/{upper,work}
    mount -t overlay overlay -o "lowerdir=$debian,upperdir=clean.changes/upper,workdir=clean.changes/work" clean
    mount -t proc proc clean/proc
    install -d -o 1000 -g 1000 clean/home/user
    cp -R dist release/files
    mv release/files/SHA256SUMS release/checksums/linux
    local assemble=(env "PATH=$helm_prefix/bin:$PATH" "$release" assemble release "$DOWNLOADS")
    "${assemble[@]}" registry.test/portolan >/dev/null
    check "an image with a tag is refused" fails_with 'without a tag' "${assemble[@]}" registry.test:5000/portolan:1
    check "the checksums cover every file" equals "$(cd release/files && sha256sum -c SHA256SUMS | grep -c OK)" 5
    check "the chart names the release's image" exits_with 0 'repository: registry.test/portolan' "$helm_prefix/bin/helm" show values release/files/*.tgz
    check "a tag of another version is refused" fails_with 'Cargo.toml has the version' "$release" notes v0.0.0
    python3 -m http.server --bind 127.0.0.1 --directory release/files "${DOWNLOADS##*:}" &>>downloads.log &
    await http_ok "$DOWNLOADS"

    local install="curl -fsSL $DOWNLOADS/install.sh | sh -s --" began=$SECONDS archive=(release/files/*.tar.gz) before
    check "a clean Debian installs without root" as_user "$install"
    as_user "OPENAI_API_KEY=$OPENAI_API_KEY OPENAI_BASE_URL=http://127.0.0.1:8000/v1 .local/bin/portolan serve" &>first.log &
    await grep -q ^Console: first.log
    check "the printed request is answered" exits_with 0 '"installed"' as_user "$(sed '1,/^Try:/d; /^Console:/,$d' first.log)"
    figure "from the install script to an answer" $((SECONDS - began)) s '<=' 60
    as_user "touch .local/share/doc/portolan/docs/old.md"
    as_user "cd .local && touch share/portolan/old.json && echo share/portolan/old.json >>share/doc/portolan/installed-files"
    check "a running executable is upgraded" exits_with 0 restart as_user "$install"
    check "an upgrade replaces the manual" as_user "cd .local/share/doc/portolan/docs && [ -e README.md ] && [ ! -e old.md ]"
    check "an upgrade removes the other files of the old release" as_user "[ ! -e .local/share/portolan/old.json ]"
    check "a prefix can have spaces" as_user "$install --prefix 'a b' && 'a b/bin/portolan' --version"
    cp -R release/files "clean/home/user/my files"
    sed -i 's/$/\r/' "clean/home/user/my files/SHA256SUMS"
    check "a local directory, a quoted tilde and CRLF work" as_user "$install --url 'my files' --prefix='~/c' && c/bin/portolan --version"
    check "an uninstall leaves no file" equals "$(as_user "$install --uninstall --prefix 'a b' >&2 && find 'a b' ! -type d -o -name '*portolan*' | wc -l")" 0
    as_user "mkdir c/share/portolan/data && touch c/share/portolan/data/own"
    check "an uninstall keeps the user's files" equals "$(as_user "$install --uninstall --prefix c >&2 && find c ! -type d")" c/share/portolan/data/own
    check "a second uninstall is explained" fails_with 'installed nothing in' as_user "$install --uninstall --prefix c"

    before=$(ls -Ai clean/home/user/.local/bin)
    check "an address without a scheme is explained" fails_with 'must be the directory' as_user "$install --url ${DOWNLOADS#*//}"
    check "a prefix of root's is refused" fails_with 'cannot write to /usr/local/bin' as_user "$install --prefix /usr/local"
    printf damage | dd of="${archive[0]}" bs=1 seek=100000 conv=notrunc status=none
    check "a damaged archive is refused" fails_with 'does not match its checksum' as_user "$install"
    check "a damaged archive is not published" fails_with 'differs from what was built' "${assemble[@]}" registry.test/portolan
    rm "${archive[0]}"
    check "a missing archive is reported" fails_with 'cannot download portolan-' as_user "$install"
    sed -i /tar.gz/d release/files/SHA256SUMS
    check "an archive without a checksum is refused" fails_with 'lists no archive' as_user "$install"
    echo '<html>' >release/files/SHA256SUMS
    check "damaged checksums are reported" fails_with 'SHA256SUMS is damaged' as_user "$install"
    check "failures leave the installation as it was" equals "$(ls -Ai clean/home/user/.local/bin)" "$before"
}

# Starts the command of portolan.service with its user and environment, but without its sandbox.
start_service() {
    local unit=/usr/lib/systemd/system/portolan.service command
    command=$(sed -n 's/^ExecStart=//p' $unit)
    # shellcheck disable=SC2046
    env -i JOURNAL_STREAM=0:0 $(sed -n 's/^Environment=//p' $unit) $(grep '^[A-Z]' /etc/portolan/serve.env) \
        setpriv --reuid portolan --regid portolan --clear-groups --no-new-privs \
        /bin/sh -c "cd /var/lib/portolan && umask 077 && exec $command" &>>serve.log &
    service=$!
}

stop_service() { kill "$service" && wait "$service"; }

check_deb_setup() {
    overlay_system
    dpkg --no-triggers -i dist/*.deb >>dpkg.log
    start_service
    await http_ok http://127.0.0.1:8080/readyz
    stop_service
    sed -i "s|^OPENAI_API_KEY=|&$OPENAI_API_KEY\nOPENAI_BASE_URL=http://127.0.0.1:8000/v1|" /etc/portolan/serve.env
    start_service
    await http_ok http://127.0.0.1:8080/readyz
    PORTOLAN_KEY=$(/usr/bin/portolan keys create app --mesh /var/lib/portolan --json | jq -er .secret)
    serves env PORTOLAN_MESH=/var/lib/portolan /usr/bin/portolan
    stop_service
    echo "PASS the .deb starts as installed, and serves a request with only a provider's key"
}

check_deb() {
    overlay_system
    local dpkg=(dpkg --no-triggers --path-include '/usr/share/*') deb=(dist/*.deb)
    # Up to 0.3, config.yaml was a file of the package.
    dpkg-deb -R "${deb[0]}" layers/older
    cp "$repository/deploy/config.yaml" layers/older/etc/portolan
    echo /etc/portolan/config.yaml >>layers/older/DEBIAN/conffiles
    sed -i 's/^Version: .*/Version: 0.3.0-1/' layers/older/DEBIAN/control
    dpkg-deb -Znone -b layers/older layers/older.deb >>dpkg.log
    for package in layers/older.deb "${deb[0]}"; do "${dpkg[@]}" -i "$package" >>dpkg.log; done
    [ "$(stat -c '%U %a' /var/lib/portolan /etc/portolan/serve.env | xargs)" = "portolan 700 root 600" ]
    zgrep -q '^\.TH' /usr/share/man/man1/portolan-serve.1.gz
    check_manual_links /usr/share/doc/portolan
    bash -n /usr/share/bash-completion/completions/portolan
    for unit in /usr/lib/systemd/system/portolan{,-edge,-central}.service; do
        systemd-analyze verify --man=no --recursive-errors=no "$unit"
        systemd-analyze security --offline=true --threshold=20 "$unit" | tail -1
    done
    echo "PASS the units are valid, with an exposure of at most 2.0"

    # Without the keys that its file names, the service must end with the code that stops systemd from restarting it.
    redirect_provider /etc/portolan/config.yaml http://127.0.0.1:8000
    local status=0
    start_service
    wait "$service" || status=$?
    [ "$status" = 3 ]
    sed -i "s/^OPENAI_API_KEY=/&$OPENAI_API_KEY/; s/^PORTOLAN_KEY=/&$PORTOLAN_KEY/" /etc/portolan/serve.env
    local operator=(env PORTOLAN_MESH=/var/lib/portolan /usr/bin/portolan)
    start_service
    serves "${operator[@]}"
    echo "PASS the .deb serves a request"

    cp -a /etc/portolan edited
    dpkg-deb -R "${deb[0]}" layers/newer
    sed -i 's/^Version: .*/&.1/' layers/newer/DEBIAN/control
    dpkg-deb -Znone -b layers/newer layers/newer.deb >>dpkg.log
    "${dpkg[@]}" -i layers/newer.deb >>dpkg.log
    serves "${operator[@]}"
    stop_service
    "${dpkg[@]}" --remove portolan >>dpkg.log
    [ ! -e /usr/bin/portolan ]
    diff -r edited /etc/portolan
    "${dpkg[@]}" --purge portolan >>dpkg.log
    [ ! -e /etc/portolan ]
    "${dpkg[@]}" -i layers/newer.deb >>dpkg.log
    cp -a edited/. /etc/portolan
    start_service
    serves "${operator[@]}"
    stop_service
    echo "PASS an upgrade, a removal and a purge keep the spending"
}

# Starts the first machine of a mesh in a network namespace of its own, and exports a token for the region `us`.
invite_machine() {
    rm -rf first
    ip netns add first
    ip link add mesh up type veth peer name mesh netns first
    ip address add 192.0.2.2/24 dev mesh
    printf '%s\n' 'link set lo up' 'link set mesh up' 'address add 192.0.2.1/24 dev mesh' | ip -netns first -batch -
    local first=(ip netns exec first)
    spawn proxy socat TCP-LISTEN:8001,bind=192.0.2.2,fork TCP:127.0.0.1:8000
    cp "$repository/deploy/config.yaml" first.yaml
    redirect_provider first.yaml http://192.0.2.2:8001
    spawn first OPENAI_API_KEY="$OPENAI_API_KEY" PORTOLAN_KEY="$PORTOLAN_KEY" "${first[@]}" \
        "$PORTOLAN" serve -f first.yaml --data first --region eu --advertise 192.0.2.1
    await_start first "${first[@]}" curl -fsS http://127.0.0.1:8080/readyz
    PORTOLAN_JOIN=$("$PORTOLAN" regions add us --mesh first | grep -o 'portolan-join-.*')
    export PORTOLAN_JOIN
}

check_deb_join() {
    overlay_system
    dpkg --no-triggers -i dist/*.deb >>dpkg.log
    invite_machine
    sed -i "s/^PORTOLAN_JOIN=/&$PORTOLAN_JOIN/" /etc/portolan/serve.env
    for _ in first again; do
        start_service
        serves env PORTOLAN_MESH=/var/lib/portolan /usr/bin/portolan
        stop_service
    done
    echo "PASS the .deb joins a mesh with only a token, and restarts with the used token"
}

# Prepares a container that shares the test's network.
prepare_container() {
    cp "$repository/deploy/config.yaml" config.yaml
    redirect_provider config.yaml https://provider.test:8443
    echo 'nameserver 127.0.0.1' >resolv.conf
}

check_image() {
    prepare_container
    local run=(./podman run --pull=never --network host --read-only --read-only-tmpfs=false --cap-drop all
        --security-opt no-new-privileges -v "$work/resolv.conf:/etc/resolv.conf:ro")
    # The certificate is trusted only through the image's CA file, and the name is known only to DNS.
    "${run[@]}" -d --name gateway -e OPENAI_API_KEY -e PORTOLAN_KEY -v "$work/config.yaml:/etc/portolan/config.yaml:ro" \
        -v data:/var/lib/portolan localhost/portolan:test >/dev/null
    serves ./podman exec -e PORTOLAN_MESH=/var/lib/portolan gateway portolan
    local process status=0
    process=/proc/$(./podman inspect -f '{{.State.Pid}}' gateway)
    grep -qP '^Uid:\t65532\t65532' "$process/status"
    grep -qE '^[^ ]+ / [^ ]+ ro[, ]' "$process/mounts"
    echo "PASS the image serves a request through DNS and TLS, read-only and not as root"
    ./podman exec gateway portolan probe http://localhost:8080/readyz >/dev/null
    ./podman exec gateway portolan probe https://provider.test:8443/ >/dev/null
    for url in http://localhost:8080/missing http://unknown.test:8000/ https://localhost:8443/ http://localhost:8001/; do
        ./podman exec gateway portolan probe "$url" 2>>probe.log && status=0 || status=$?
        [ "$status" = 1 ]
    done
    ./podman stop -t 60 gateway >/dev/null
    [ "$(./podman inspect -f '{{.State.ExitCode}}' gateway)" = 0 ]
    ./podman rm gateway >/dev/null
    echo "PASS the probe tells healthy from unhealthy, and the container stops cleanly"

    "${run[@]}" -d --name plain -e OPENAI_API_KEY -e OPENAI_BASE_URL=https://provider.test:8443/v1 \
        -v plain:/var/lib/portolan localhost/portolan:test >/dev/null
    await sh -c './podman logs plain | grep -q ^Console:'
    PORTOLAN_KEY=$(./podman logs plain 2>/dev/null | awk '/^Key:/ {print $2}')
    requests=0 serves ./podman exec plain portolan
    ./podman stop -t 60 plain >/dev/null
    ./podman rm plain >/dev/null
    echo "PASS without a file, the image starts as the quick start does"
}

# The image for the second processor has no executable.
check_registry() {
    local image=127.0.0.1:5000/portolan digest
    mkdir -p release/images other
    printf 'FROM scratch\nCOPY Containerfile /\n' >other/Containerfile
    ./podman build --quiet --platform linux/riscv64 -t localhost/portolan:other other >/dev/null
    for tag in test other; do ./podman save --quiet --format oci-archive localhost/portolan:$tag >release/images/$tag.tar; done
    echo "{version: 0.1, storage: {filesystem: {rootdirectory: $work/blobs}}, http: {addr: '127.0.0.1:5000'}}" >registry.yaml
    spawn registry registry/usr/bin/docker-registry serve registry.yaml
    await_start registry http_ok http://127.0.0.1:5000/v2/
    printf '[[registry]]\nlocation = "127.0.0.1:5000"\ninsecure = true\n' >registries.conf
    export CONTAINERS_REGISTRIES_CONF=$work/registries.conf
    digest=$(PATH=$work:$PATH "$release" push release $image 2>>podman.log)
    curl -fsS -o index.json -H 'accept: application/vnd.oci.image.index.v1+json' "http://127.0.0.1:5000/v2/portolan/manifests/$digest"
    check "the pushed image has two processors" jq -e '[.manifests[].platform.architecture] | unique | length == 2' index.json
    check "a machine pulls and runs its own" exits_with 0 "$("$PORTOLAN" --version)" \
        ./podman run --rm --pull=always --network none "$image:$("$PORTOLAN" --version | cut -d' ' -f2)" --version
}

# Starts podman's Docker API, and sets `compose` to the command that uses it.
start_engine() {
    ./podman system service --time 0 "unix://$work/podman.sock" 2>>podman.log &
    await test -S podman.sock
    compose=(env "HOME=$work" "DOCKER_HOST=unix://$work/podman.sock" "$compose_prefix/bin/docker-compose" --progress quiet)
}

check_compose() {
    prepare_container
    cp "$repository/deploy/compose.yaml" .
    export OPENAI_BASE_URL=https://provider.test:8443/v1
    unset ANTHROPIC_API_KEY GEMINI_API_KEY OPENROUTER_API_KEY
    cat >compose.override.yaml <<'EOF'
services:
  gateway:
    network_mode: host
    ports: !reset []
    volumes: [./resolv.conf:/etc/resolv.conf:ro]
EOF
    start_engine
    [ "$("${compose[@]}" -f compose.yaml config --images)" = "localhost/portolan:$(./podman inspect \
        -f '{{index .Labels "org.opencontainers.image.version"}}' localhost/portolan:test)" ]
    export PORTOLAN_IMAGE=localhost/portolan:test
    for start in first again; do
        "${compose[@]}" up -d --pull never
        await sh -c './podman logs portolan-gateway-1 | grep -q ^Console:'
        [ "$start" = again ] || PORTOLAN_KEY=$(./podman logs portolan-gateway-1 2>/dev/null | awk '/^Key:/ {print $2}')
        [ "$(curl -s -o /dev/null -w '%{http_code}' http://127.0.0.1:7600/v1/status)" = 401 ]
        serves "${compose[@]}" exec -T gateway portolan
        ./podman healthcheck run portolan-gateway-1
        "${compose[@]}" down
    done
    "${compose[@]}" down --volumes
    echo "PASS the Compose file serves a request, passes its health check and keeps its data"
}

# The files are unchanged, so the container is behind a bridge, and the mesh reaches it through the published ports.
check_compose_join() {
    cp "$repository"/deploy/{config,compose,compose.mesh}.yaml .
    mount -t tmpfs tmpfs /run
    invite_machine
    start_engine
    compose+=(-f compose.yaml -f compose.mesh.yaml)
    # The test's resolver has port 53 of loopback.
    export PORTOLAN_IMAGE=localhost/portolan:test PORTOLAN_HOST_IP=192.0.2.2
    for _ in first again; do
        "${compose[@]}" up -d --pull never
        serves "${compose[@]}" exec -T gateway portolan
        "${compose[@]}" down
    done
    "${compose[@]}" down --volumes
    echo "PASS the Compose files join a mesh with only a token, and restart with the used token"
}

# Builds the image with a podman whose state is all in $work.
build_image() {
    printf '[containers]\ndefault_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]\n' >"$work/containers.conf"
    cat >"$work/podman" <<EOF
#!/bin/sh
CONTAINERS_CONF='$work/containers.conf' exec '$(command -v podman)' --root '$work/storage' --runroot '$work/run' --tmpdir '$work/tmp' \\
    --network-config-dir '$work/networks' --storage-driver vfs --cgroup-manager cgroupfs --events-backend none --runtime runc "\$@"
EOF
    chmod +x "$work/podman"
    cat /etc/ssl/certs/ca-certificates.crt "$work/provider.pem" >"$work/authorities.pem"
    CA_BUNDLE=$work/authorities.pem BUILDAH_LAYERS=false "$repository/deploy/image/build.sh" --executable "$PORTOLAN" \
        --engine "$work/podman" --tag localhost/portolan:test >"$work/image.log" 2>&1
}

install_download_tools() {
    [ -x "$helm_prefix/bin/helm" ] || micromamba create -y -q -p "$helm_prefix" -c conda-forge kubernetes-helm=3
    [ ! -e "$debian/installed" ] || return 0
    command -v debootstrap >/dev/null || apt-get install -y -qq --no-install-recommends debootstrap
    rm -rf --one-file-system "$debian"
    unshare --mount debootstrap --variant=minbase --include=curl bookworm "$debian" >"$work/debootstrap.log"
    touch "$debian/installed"
}

if [ "${1:-}" = --inside ]; then
    work=$2
    start_provider
    "check_$3"
    exit
fi

find_portolan
[ $# -gt 0 ] || set -- tarball deb deb_setup deb_join image compose compose_join
for program in podman runc systemd-analyze ip iptables socat jq openssl; do
    command -v "$program" >/dev/null || apt-get install -y -qq --no-install-recommends podman runc systemd iproute2 iptables socat jq openssl
done
prepare_work_directory
for part; do
    case $part in
    tarball | deb | deb_setup | deb_join | download) [ -d "$work/dist" ] || "$repository/deploy/package/build.sh" --executable "$PORTOLAN" --out "$work/dist" >/dev/null ;;
    image | compose | compose_join | registry) [ -e "$work/podman" ] || build_image ;;
    *) die "unknown part $part; the parts are tarball, deb, deb_setup, deb_join, download, image, registry, compose and compose_join" 2 ;;
    esac
    case $part in
    download) install_download_tools ;;
    # Unpacked, because installing it would start a service.
    registry) (cd "$work" && apt-get download -qq docker-registry 2>>apt.log && dpkg-deb -x docker-registry_*.deb registry) ;;
    esac
    if [[ $part = compose* ]] && [ ! -x "$compose_prefix/bin/docker-compose" ]; then
        command -v micromamba >/dev/null || { echo "SKIPPED compose: micromamba is needed to install it" && continue; }
        micromamba create -y -q -p "$compose_prefix" -c conda-forge docker-compose
    fi
    isolate "$part"
done
