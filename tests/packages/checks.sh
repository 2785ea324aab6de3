# shellcheck shell=bash
# Assertions of the checks of packages, and a scratch directory `work`.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

# prints PATTERN COMMAND…: the command succeeds, and a whole line of its output matches.
prints() {
    local pattern=$1 output
    shift
    output=$("$@" 2>&1) || fail "$* ended with $?: $output"
    grep -qxE -- "$pattern" <<<"$output" || fail "$* printed no line '$pattern': $output"
}

# Repeats a command until it succeeds, for at most a minute.
eventually() {
    local end=$((SECONDS + 60))
    until "$@" >"$work/attempt" 2>&1; do
        ((SECONDS < end)) || fail "$*: $(cat "$work/attempt")"
        sleep 0.2
    done
}

# Runs a command with a loopback network and process ids of its own: default ports are free, and no child outlives it.
isolated() {
    timeout -s KILL 300 unshare --net --pid --mount-proc --kill-child sh -c 'ip link set lo up && "$@"' sh "$@"
}
