# shellcheck shell=bash
# What .ci/run and .ci/long share: where outside programs and files are, and how they are installed.
# tests/README.md describes the variables; one that is already set wins.

cache=${XDG_CACHE_HOME:-$HOME/.cache}
outside=$(realpath -m "${NORN_TEST_FILES:-../shared}")
declare -A releases=([0.1.0]=9b434ce [0.2.0]=dc0e7ec4 [0.3.0]=d128fbd9 [0.4.0]=0751feb6 [0.5.0]=ae815fcb [0.6.0]=2298fc2e [0.7.0]=7607eb34 [0.8.0]=c149b069 [0.9.0]=a7d8435f)
last_release=$(printf '%s\n' "${!releases[@]}" | sort -V | tail -1)

set -a
: "${NORN_TEST_PROMETHEUS:=$cache/norn-peers/usr/bin/prometheus}"
: "${NORN_TEST_ALERTMANAGER:=$cache/norn-peers}"
: "${NORN_TEST_MINIO:=$cache/norn-minio/bin/minio}"
: "${NORN_TEST_AZURITE:=$cache/norn-azurite/node_modules/.bin/azurite-blob}"
: "${NORN_TEST_PYTHON:=$cache/norn-frames/bin/python}"
: "${NORN_TEST_RELEASED:=$cache/norn-released}"
: "${NORN_TEST_PROMQL_SCRIPTS:=$outside/conformance/prometheus-3.16}"
: "${NORN_TEST_PARSER_CORPUS:=$outside/conformance/promql/parser_corpus.jsonl}"
: "${CARGO_TARGET_DIR:=$cache/norn-target}"
# Tests of whole clusters mostly wait, so more of them run at a time than there are cores.
: "${RUST_TEST_THREADS:=$(($(nproc) + 2))}"
PYTHONPATH=$PWD/bench:$PWD/tests
PYTHONDONTWRITEBYTECODE=1
set +a

# Rustup would download the compiler of rust-toolchain.toml again where it is installed as `stable`.
if [[ $(rustup run stable rustc --version 2>/dev/null) == "rustc $(sed -n 's/^channel = "\(.*\)"/\1/p' rust-toolchain.toml) "* ]]; then
    export RUSTUP_TOOLCHAIN=${RUSTUP_TOOLCHAIN:-stable}
fi

norn=$CARGO_TARGET_DIR/debug/norn
simulation=$CARGO_TARGET_DIR/debug/simulation

# Prints the names that .ci/ignored-tests gives to a stage; all names without an argument.
ignored_tests() {
    sed -n "s/^${1:-[a-z]\+} \+\([^ ]\+\).*/\1/p" .ci/ignored-tests
}

# Runs the ignored tests of a stage. A name that matches no test is an error, not an empty run.
run_ignored() {
    local names known name
    mapfile -t names < <(ignored_tests "$1")
    known=$(cargo test --workspace --locked --quiet --tests -- --ignored --list)
    for name in "${names[@]}"; do
        grep -qxF "$name: test" <<<"$known" || { echo ".ci/ignored-tests: no ignored test is named $name" >&2; exit 1; }
    done
    install_releases_for "$1"
    run_tests "$1" "$(filter_by_names "${names[@]}")" --run-ignored=only
}

debian_packages() {
    dpkg -s "$@" >/dev/null 2>&1 && return
    local root=() policy=/usr/sbin/policy-rc.d
    [ "$(id -u)" -eq 0 ] || root=(sudo)
    (
        # Packages start their services on installation unless this file forbids it.
        if [ ! -e "$policy" ]; then
            trap '"${root[@]}" rm -f "$policy"' EXIT
            printf '#!/bin/sh\nexit 101\n' | "${root[@]}" install /dev/stdin "$policy"
        fi
        "${root[@]}" apt-get update -q
        "${root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends "$@"
    )
}

# usage: conda_program DIR/bin/PROGRAM PACKAGE
conda_program() {
    [ -x "$1" ] || micromamba create -q -y -p "${1%/bin/*}" -c conda-forge "$2" >/dev/null
}

# usage: python_packages NAME REQUIREMENTS; their programs are in PATH until the stage ends.
python_packages() {
    [ "$("$cache/$1/bin/python" --version 2>/dev/null)" = "$(python3 --version)" ] || python3 -m venv --clear "$cache/$1"
    "$cache/$1/bin/pip" install -q -r "$2"
    PATH=$cache/$1/bin:$PATH
}

node_packages() {
    (cd ui && npm ci --no-audit --no-fund --loglevel=error)
}

install_helm() {
    python_packages norn-chart charts/requirements.txt
    conda_program "$cache/norn-helm/bin/helm" kubernetes-helm
    PATH=$cache/norn-helm/bin:$PATH
}

install_prometheus_and_minio() {
    [ -x "$NORN_TEST_PROMETHEUS" ] || bench/get-peers "$cache/norn-peers" prometheus
    conda_program "$NORN_TEST_MINIO" minio-server
}

install_vmagent() {
    [ -x "${NORN_TEST_PROMETHEUS%/*}/vmagent" ] || bench/get-peers "$cache/norn-peers" victoria-metrics
}

# The stand-in for Google Cloud Storage makes its key with openssl.
install_emulators() {
    debian_packages openssl
    [ -x "$NORN_TEST_AZURITE" ] ||
        npm install --prefix "$cache/norn-azurite" --ignore-scripts --no-audit --no-fund --loglevel=error azurite@3.38.0
}

install_peers() {
    debian_packages chromium-headless-shell curl haproxy iproute2 nftables nginx-light prometheus prometheus-node-exporter python3-aiosmtpd zstd
    install_prometheus_and_minio
    install_emulators
    [ -x "$NORN_TEST_ALERTMANAGER/usr/bin/amtool" ] || bench/get-peers "$cache/norn-peers" prometheus-alertmanager
    # In a subshell, so that this Python stays out of PATH.
    (python_packages norn-frames tests/requirements.txt)
    [ -d ui/node_modules ] || node_packages
}

# usage: install_releases VERSION...; unpacks each binary from the maintainers' files, or builds it if they lack it.
install_releases() {
    local version binary packed
    mkdir -p "$NORN_TEST_RELEASED"
    for version; do
        binary=$NORN_TEST_RELEASED/$version
        packed=$outside/released/${releases[$version]}/norn.zst
        [ ! -x "$binary" ] || continue
        if [ -f "$packed" ]; then
            debian_packages zstd
            zstd -dqc "$packed" >"$binary"
            chmod +x "$binary"
        else
            .ci/build-releases "$version"
        fi
    done
}

# usage: install_releases_for STAGE; installs those that .ci/ignored-tests names for the tests of that stage.
install_releases_for() {
    local versions
    mapfile -t versions < <(awk -v stage="$1" '$1 == stage { for (i = 3; i <= NF; i++) print $i }' .ci/ignored-tests)
    install_releases "${versions[@]}"
}

build() {
    cargo test --workspace --locked --no-run --quiet
}

# Cargo compares only the times of files, so it would take what another checkout built later for current.
use_target_dir() {
    CARGO_TARGET_DIR=$1
    [ "$(cat "$1/checkout" 2>/dev/null)" != "$PWD" ] || return 0
    cargo clean --workspace --locked --quiet
    rm -rf "$1/results"
    mkdir -p "$1"
    echo "$PWD" >"$1/checkout"
}
