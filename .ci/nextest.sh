# shellcheck shell=bash
# Runs Rust tests by cargo-nextest, which records each test's time and gives it a deadline: see .config/nextest.toml.
#
# Filters choose the tests. Cargo always builds the whole workspace, so every stage uses the programs of `build`.

install_nextest() {
    conda_program "$cache/norn-nextest/bin/cargo-nextest" cargo-nextest
    # It reads the manifests of optional dependencies too, which a build does not download.
    cargo fetch --locked --quiet
}

# usage: filter_by_names NAME...; prints a filter that matches exactly these tests.
filter_by_names() {
    printf 'none()'
    [ $# -eq 0 ] || printf ' | test(=%s)' "$@"
}

# usage: print_slowest JUNIT-FILE
print_slowest() {
    python3 - "$1" <<'END'
import sys
from xml.etree import ElementTree

tests = ElementTree.parse(sys.argv[1]).iter("testcase")
times = sorted((float(test.get("time", 0)), test.get("classname"), test.get("name")) for test in tests)
print(f"The slowest tests in {sys.argv[1]}:")
for seconds, program, name in reversed(times[-15:]):
    print(f"{seconds:8.1f} s  {program} {name}")
END
}

# usage: record_tests REPORT COMMAND...; the command passes further arguments on to `cargo nextest run`.
# The results go to REPORT.xml, beside those of the stages.
record_tests() {
    local junit config status=0
    junit=$(realpath -m "$results/$1.xml")
    config=${junit%.xml}.toml
    install_nextest
    rm -f "$junit"
    # Only a configuration can name this file, and stages that run side by side must not share it.
    printf "[profile.default.junit]\npath = '%s'\n" "$junit" >"$config"
    PATH=$cache/norn-nextest/bin:$PATH "${@:2}" --tool-config-file "ci:$config" --test-threads "$RUST_TEST_THREADS" || status=$?
    rm "$config"
    [ ! -f "$junit" ] || print_slowest "$junit"
    return $status
}

# usage: run_tests REPORT FILTER [NEXTEST-ARGUMENT...]; fails if the filter matches no test.
run_tests() {
    record_tests "$1" cargo nextest run --workspace --locked --no-tests=fail --filterset "$2" "${@:3}"
}
