#!/usr/bin/env bash
# The console's checks. It installs their tools on first use.
#   static                   ESLint, tsc, and that the committed libraries match their lockfile
#   smoke | all              the tests named "smoke: …", or all tests, in Chromium against `portolan up`
#   test NAME [PATTERN]      the tests of NAME.test.mjs
#   first-day                every daily job in a browser, from an empty directory, with Ollama; SCREENSHOTS names a directory for pictures
#   screenshots DIR [HASH…]  pages in both themes and at two widths
#   bench [KEYS RECEIPTS]    first paint and lists with 100,000 keys and a million receipts; needs a release build
#   pictures                 the pictures of the README and the docs
#   vendor                   rebuilds the committed libraries
# PORTOLAN names the executable, and CHROMIUM the browser. With PORTOLAN_CONSOLE_DIR, the mesh serves that directory.
# shellcheck source=.ci/common.sh
source "$(dirname "${BASH_SOURCE[0]}")/../../.ci/common.sh"
console=central/console
export PORTOLAN=${PORTOLAN:-$CARGO_TARGET_DIR/debug/portolan}
CONSOLE_TOOLS=$cache/console-$(sha256sum $console/vendor/package-lock.json | cut -c1-12)
export CONSOLE_TOOLS

install_node_tools
if [ ! -e "$CONSOLE_TOOLS/installed" ]; then
    mkdir -p "$CONSOLE_TOOLS"
    cp $console/vendor/package{,-lock}.json "$CONSOLE_TOOLS"
    npm ci --prefix "$CONSOLE_TOOLS" --ignore-scripts --no-audit --no-fund --loglevel error
    touch "$CONSOLE_TOOLS/installed"
fi
# A copy of the sources beside the packages, so that no node_modules enters the repository.
create_work_directory
ln -s "$CONSOLE_TOOLS/node_modules" "$work/node_modules"

build_vendor() {
    cp $console/vendor/{build.mjs,entry.js,yaml.js} "$work"
    node "$work/build.mjs" "$1"
}

check_static() {
    local file
    mkdir "$work/built"
    build_vendor "$work/built"
    for file in "$work"/built/*; do
        cmp "$file" "$console/app/${file##*/}" || die "run: tests/console/run.sh vendor"
    done
    "$node_tools/node_modules/.bin/eslint" --max-warnings 0 --no-warn-ignored --config "$node_tools/eslint.config.mjs" $console tests/console
    cp -R $console/{app,types.d.ts,tsconfig.json} "$work"
    # The bundles' sources have their types.
    cp $console/vendor/entry.js "$work/app/vendor.js"
    cp $console/vendor/yaml.js "$work/app/vendor-yaml.js"
    node tests/console/api-types.mjs <"${OPENAPI:-docs/openapi.json}" >"$work/api.d.ts"
    (cd "$work" && node_modules/.bin/tsc --pretty false)
}

install_browser() {
    export CHROMIUM=${CHROMIUM:-/usr/bin/chromium}
    if [ ! -x "$CHROMIUM" ]; then
        apt-get update -qq
        apt-get install -y -qq --no-install-recommends chromium fonts-inter fonts-jetbrains-mono
    fi
}

# One file at a time: each has a mesh and a browser.
run_tests() {
    install_browser
    node --test --test-concurrency=1 --test-reporter=spec "$@"
}

# The console listens on all addresses here, so this runs in a network namespace that has only loopback.
run_first_day() {
    install_browser
    # shellcheck source=tests/real/peers/lib.sh
    source tests/real/peers/lib.sh
    "$PEERS/llm.sh" install
    from_apt openssl openssl
    from_conda ollama 'ollama=0.24.0=cpu*'
    offline PORTOLAN="$PORTOLAN" CHROMIUM="$CHROMIUM" CONSOLE_TOOLS="$CONSOLE_TOOLS" MODEL="$MODELS/smollm2-135m.gguf" SCREENSHOTS="${SCREENSHOTS:-}" \
        ${PORTOLAN_CONSOLE_DIR:+"PORTOLAN_CONSOLE_DIR=$PORTOLAN_CONSOLE_DIR"} node --test --test-reporter=spec tests/console/first-day/jobs.mjs
}

case ${1:-} in
static) check_static ;;
tools) install_browser && echo "$CONSOLE_TOOLS" ;; # For browser tests in other folders.
vendor) build_vendor "$PWD/$console/app" ;;
smoke)
    mapfile -t files < <(grep -l '"smoke: ' tests/console/*.test.mjs)
    run_tests --test-name-pattern='^smoke: ' "${files[@]}"
    ;;
all) run_tests tests/console/*.test.mjs ;;
test) run_tests --test-name-pattern="${3:-.}" "tests/console/${2:?name a test file}.test.mjs" ;;
first-day) run_first_day ;;
bench) install_browser && node tests/console/bench.mjs "${@:2}" ;;
screenshots) install_browser && node tests/console/screenshots.mjs "${@:2}" ;;
pictures) install_browser && node tests/console/pictures.mjs ;;
*) sed -n '2,11s/^# //p' tests/console/run.sh >&2 && exit 2 ;;
esac
