# A cluster of three nodes on loopback, for the scripts that read this file. The first argument of the script is the program. The cluster ends
# with the script, which continues in the folder of the repository.

quorate=$(realpath "${1:?the program}")
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
dir=$(mktemp -d)
# Below 32768: Linux gives higher ports to outgoing connections, which hold them for a minute after their end.
base=${QUORATE_BASE_PORT:-$((20000 + RANDOM % 120 * 100))}
dev=

# Starts the cluster, with these options.
start() {
    # A cluster before this one was ready, too.
    : >"$dir/dev.txt"
    "$quorate" dev "$@" --base-port "$base" --dir "$dir/cluster" >"$dir/dev.txt" 2>&1 &
    dev=$!
    for _ in {1..300}; do
        if grep -q '^ready' "$dir/dev.txt"; then
            QUORATE_PASSWORD=$(cat "$dir/cluster/admin.password")
            return
        fi
        sleep 0.2
    done
    return 1
}

stop() {
    if kill -INT "$dev" 2>/dev/null; then wait "$dev" || true; fi
}

# Runs a command. Meanwhile each node is killed, after so many seconds, and starts again.
kill_nodes_during() {
    local seconds=$1 command node
    "${@:2}" &
    command=$!
    for node in n1 n2 n3; do
        sleep "$seconds"
        kill -9 "$(cat "$dir/cluster/$node/pid")"
    done
    wait "$command"
}

finish() {
    code=$?
    stop
    if ((code != 0)) && [[ -n $dev ]]; then tail -n 40 "$dir/dev.txt"; fi
    rm -rf "$dir"
    exit "$code"
}
trap finish EXIT

addresses=()
for node in 0 1 2; do addresses+=("http://127.0.0.1:$((base + 10 * node + 3))"); done
QUORATE_WEB=$(IFS=,; echo "${addresses[*]}")
export QUORATE_WEB QUORATE_URLS=$QUORATE_WEB QUORATE_PASSWORD QUORATE_MODULES
# For commands that connect to the cluster.
export QUORATE_PROGRAM=$quorate QUORATE_PROFILE=$dir/cluster/client.toml
