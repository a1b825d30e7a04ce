# shellcheck shell=bash
# Runs the stages of .ci/run or .ci/long, goes on after a failure, and ends with a table.
#
# The caller defines a function stage_NAME for each stage, and these lists:
#   stages              run in turn. Those of an entry such as a+b run side by side
#   lanes               run side by side after those. Each is a niceness, and then a list like `stages`
#   background_stages   run in turn beside all those, with the processor time that they leave

lanes=()
background_stages=()
# A stage that hangs is killed after this time, or after its own in the second list.
stage_minutes_max=1440
declare -A slow_stage_minutes_max=()
script=.ci/$(basename "$0")
# Whether each stage gets a network of its own, so that no two meet on a port. It can then download nothing.
is_isolated=false
# A file for each stage that has ended, with its result and its seconds.
results=$CARGO_TARGET_DIR/results/$(basename "$0")

# usage: kill_tree PID
kill_tree() {
    local children child
    children=$(grep -ls "^PPid:\s$1\$" /proc/[0-9]*/status | cut -d/ -f3) || true
    kill -KILL "$1" 2>/dev/null || true
    for child in $children; do kill_tree "$child"; done
}

# usage: enforce_deadline STAGE PID; returns soon after that process has ended.
enforce_deadline() {
    local minutes=${slow_stage_minutes_max[$1]:-$stage_minutes_max} began=$SECONDS
    while kill -0 "$2" 2>/dev/null; do
        if ((SECONDS - began > minutes * 60)); then
            echo "the stage $1 has not ended within $minutes minutes" >&2
            kill_tree "$2"
        fi
        sleep 2
    done
}

run_stage() {
    local began=$SECONDS status result=passed
    printf '\n==== %s (after %d s)\n' "$1" "$SECONDS"
    # Not as a condition, since Bash would then ignore `set -e` within the stage.
    set +e
    (
        set -e
        stage_pid=$BASHPID
        # The inner shell exits at once, so this is no child of the stage, and outlives it.
        (enforce_deadline "$1" "$stage_pid" &)
        if $is_isolated; then
            # shellcheck disable=SC2016
            unshare --net sh -c 'ip link set lo up && exec "$@"' sh "$script" --isolated "$1"
        else
            "stage_$1"
        fi
    )
    status=$?
    set -e
    [ $status -eq 0 ] || result=FAILED
    echo "$result $((SECONDS - began))" >"$results/$1"
    echo "==== $1 $result"
}

# usage: run_lane NICENESS ENTRY...; a stage's output is printed when it ends, so that it is not mixed with that of others.
run_lane() {
    local entry stage
    [ "$1" -eq 0 ] || renice -n "$1" -p "$BASHPID" >/dev/null
    for entry in "${@:2}"; do
        for stage in ${entry//+/ }; do
            (
                run_stage "$stage" >"$results/$stage.log" 2>&1
                flock "$results" cat "$results/$stage.log"
            ) &
        done
        wait
    done
}

# Runs a lane in a process group of its own, so that an interruption ends its compilers and servers too.
start_lane() {
    set -m
    (
        set +m
        run_lane "$@"
    ) </dev/null &
    set +m
}

run_all() {
    local lane
    trap 'for job in $(jobs -p); do kill -- "-$job" 2>/dev/null || true; done' EXIT
    echo "the output of stages that still run is in $results"
    start_lane 19 "${background_stages[@]}"
    start_lane 0 "${stages[@]}"
    # A stage that was killed has no result, which the table shows.
    wait $! || true
    if unshare --net ip link set lo up 2>/dev/null; then is_isolated=true; fi
    for lane in "${lanes[@]}"; do
        # shellcheck disable=SC2086
        start_lane $lane
    done
    wait
}

has_passed() {
    grep -qs '^passed' "$results/$1"
}

# Prints the table, and fails unless all these stages have passed.
report() {
    local stage result seconds failed=()
    # Whoever sees only the end of a long output still learns why a stage failed.
    for stage; do
        if ! has_passed "$stage" && [ -f "$results/$stage.log" ]; then
            printf '\n==== the end of %s\n' "$stage"
            tail -n 12 "$results/$stage.log" | cut -c 1-600
        fi
    done
    printf '\n%-14s %-8s %7s\n' STAGE RESULT SECONDS
    for stage; do
        result=KILLED seconds=-
        [ ! -f "$results/$stage" ] || read -r result seconds <"$results/$stage"
        printf '%-14s %-8s %7s\n' "$stage" "$result" "$seconds"
        has_passed "$stage" || failed+=("$stage")
    done
    printf '%-23s %7d\n' 'this run' "$SECONDS"
    [ ${#failed[@]} -eq 0 ] || { echo "failed: ${failed[*]}" >&2; return 1; }
}

# Runs the stages that are named, or all. With --failed, those that have not passed since the last whole run began.
run_stages() {
    local stage all
    if [ "${1:-}" = --isolated ]; then
        "stage_$2"
        return
    fi
    IFS=' +' read -ra all <<<"${stages[*]} ${lanes[*]#* } ${background_stages[*]}"
    use_target_dir "$CARGO_TARGET_DIR"
    [ $# -gt 0 ] || rm -rf "$results"
    mkdir -p "$results"
    case $* in
    '')
        run_all
        report "${all[@]}"
        ;;
    --failed)
        for stage in "${all[@]}"; do
            has_passed "$stage" && continue
            rm -f "$results/$stage.log"
            run_stage "$stage"
        done
        report "${all[@]}"
        ;;
    *)
        for stage; do
            declare -F "stage_$stage" >/dev/null || { echo "no stage $stage; there are: ${all[*]}" >&2; exit 2; }
        done
        for stage; do
            rm -f "$results/$stage.log"
            run_stage "$stage"
        done
        report "$@"
        ;;
    esac
}
