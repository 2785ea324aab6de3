# shellcheck shell=bash
# The frame of the scripts in this folder. A stage is a function of the script that includes this file. The script gives each
# stage a time limit in the table `minutes`, and may name the stages that must pass before it in the table `needs`.
#
# A stage runs in a new shell, which has the script's functions and its exported variables. If it fails, only the stages that
# need it are skipped. The script ends with the failures, a table of stage times and the number of tests.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
declare -A minutes=() needs=()
# For each stage, this folder has NAME.log, NAME.began, NAME.group while it runs, and NAME.result. Stages may add other files.
run_dir=$(mktemp -d)
export run_dir
lane_ids=()
touch "$run_dir/order"

# Runs stages one after the other.
stages() {
    refuse_unknown "$@"
    local name
    for name; do run_stage "$name"; done
}

# Runs lanes beside each other, and waits for all of them. Each argument is a lane: a list of stages, which run one after the
# other. A stage's output appears when it has ended. The stages that they need must have run before.
lanes() {
    local lane names
    read -ra names <<<"$*"
    refuse_unknown "${names[@]}"
    for lane; do
        read -ra names <<<"$lane"
        is_in_lane=1 stages "${names[@]}" &
        lane_ids+=($!)
    done
    for lane in "${lane_ids[@]}"; do wait "$lane"; done
    lane_ids=()
}

# Within a stage, runs a command whose failure fails the stage, but does not end it. The shell ignores `set -e` in such a
# command, so it must not be a function with several steps.
attempt() {
    local began=$SECONDS code=0
    echo "-- $*"
    "$@" || code=$?
    echo "-- $((SECONDS - began)) s, exit code $code"
    ((code == 0)) || failed_attempts+=("$*")
}

# Runs a command in a network namespace that has only loopback, so that its ports collide with no other command. It cannot
# download anything there.
isolated() {
    unshare --net sh -c 'ip link set lo up && exec "$@"' sh "$@"
}

refuse_unknown() {
    local name
    for name; do
        [[ -z ${minutes[$name]:-} ]] || continue
        echo "There is no stage '$name'. The stages are: $(printf '%s\n' "${!minutes[@]}" | sort | xargs)" >&2
        exit 2
    done
}

# Runs a stage unless it has run already, and before it the stages that it needs.
run_stage() {
    local name=$1 file=$run_dir/$1 needed group result code=0
    [[ ! -e $file.began ]] || return 0
    for needed in ${needs[$name]:-}; do run_stage "$needed"; done
    echo "$SECONDS" >"$file.began"
    : >"$file.log"
    echo "$name" >>"$run_dir/order"
    for needed in ${needs[$name]:-}; do
        grep -qs '^[0-9]* passed$' "$run_dir/$needed.result" && continue
        record "$name" "skipped, because $needed did not pass"
        return
    done

    echo "== $name begins"
    declare -f >"$file.functions"
    # `timeout` starts a process group. A shell's background command would ignore SIGINT, with which some tests stop programs.
    # shellcheck disable=SC2016
    env --default-signal=INT,QUIT timeout --kill-after 30 "${minutes[$name]}m" \
        bash -euo pipefail -c 'source "$1"; stage_body "$0"' "$name" "$file.functions" >>"$file.log" 2>&1 </dev/null &
    group=$!
    echo "$group" >"$file.group"
    # The output goes through a file, because a process that outlives its stage would keep a pipe open.
    if [[ -z ${is_in_lane:-} ]]; then
        tail -n +1 --follow --sleep-interval 0.1 --pid "$group" "$file.log" &
        wait $! || true
    fi
    wait "$group" || code=$?
    end_group "$group"
    rm "$file.group"

    result="failed with exit code $code"
    if ((code == 0)); then
        result=passed
    elif ((code == 124 || code == 137)) && (($(<"$file.began") + minutes[$name] * 60 <= SECONDS)); then
        result="failed, because it did not end within ${minutes[$name]} minutes"
    fi
    record "$name" "$result"
}

stage_body() {
    failed_attempts=()
    "$1"
    ((${#failed_attempts[@]})) || return 0
    printf 'failed: %s\n' "${failed_attempts[@]}"
    return 1
}

# Ends the processes that a stage has left behind, so that they keep no port and no core from the next stage.
end_group() {
    kill -- "-$1" 2>/dev/null || return 0
    for _ in {1..50}; do
        sleep 0.1
        kill -0 -- "-$1" 2>/dev/null || return 0
    done
    kill -KILL -- "-$1" 2>/dev/null || true
}

record() {
    local file=$run_dir/$1 seconds
    seconds=$((SECONDS - $(<"$file.began")))
    echo "$seconds $2" >"$file.result"
    {
        flock 9
        if [[ -n ${is_in_lane:-} && -s $file.log ]]; then echo "== the output of $1" && cat "$file.log"; fi
        echo "== $1: $2, $seconds s"
    } 9>"$run_dir/output.lock"
}

clock_time() {
    printf '%d:%02d' $(($1 / 60)) $(($1 % 60))
}

print_failures() {
    local name result
    for name; do
        read -r _ result <"$run_dir/$name.result"
        [[ $result == failed* ]] || continue
        printf '\n== %s %s. Its last lines:\n' "$name" "$result"
        tail -n 40 "$run_dir/$name.log"
    done
}

print_table() {
    local name seconds result row='%-22s %7s %8s  %s\n'
    # shellcheck disable=SC2059
    {
        printf "\n$row" stage began duration result
        for name; do
            read -r seconds result <"$run_dir/$name.result"
            printf "$row" "$name" "$(clock_time "$(<"$run_dir/$name.began")")" "$(clock_time "$seconds")" "$result"
        done
        printf "$row" total '' "$(clock_time "$SECONDS")" minutes:seconds
    }
}

# Adds up the Rust tests. A stage counts as one more test if its Rust tests do not show its result.
print_totals() {
    local name result
    for name; do
        read -r _ result <"$run_dir/$name.result"
        awk -v result="$result" '/^test result:/ { passed += $4; failed += $6; skipped += $8 }
            END { print passed + (result == "passed" && !passed), failed + (result ~ /^failed/ && !failed),
                        skipped + (result ~ /^skipped/) }' "$run_dir/$name.log"
    done | awk '{ passed += $1; failed += $2; skipped += $3 }
                END { printf "%d passed, %d failed, %d skipped\n", passed, failed, skipped }'
}

finish() {
    local code=$? name names is_in_lane=
    trap '' INT TERM HUP
    set +e
    if ((${#lane_ids[@]})); then
        kill "${lane_ids[@]}" 2>/dev/null
        wait "${lane_ids[@]}" 2>/dev/null
    fi
    mapfile -t names <"$run_dir/order"
    for name in "${names[@]}"; do
        if [[ -s $run_dir/$name.group ]]; then end_group "$(<"$run_dir/$name.group")"; fi
        [[ -e $run_dir/$name.result ]] || record "$name" "failed, because the script was stopped"
        grep -q '^[0-9]* passed$' "$run_dir/$name.result" || ((code != 0)) || code=1
    done
    if ((${#names[@]})); then
        print_failures "${names[@]}"
        print_table "${names[@]}"
        print_totals "${names[@]}"
    fi
    rm -rf "$run_dir"
    exit "$code"
}
trap finish EXIT
trap 'exit 129' HUP
trap 'exit 130' INT
trap 'exit 143' TERM
