# mosquitto_sub and mosquitto_pub, with the arguments and commands that interop.py describes. Each `connect` is a new
# mosquitto_sub, and each `publish` a mosquitto_pub with a connection of its own.
set -euo pipefail
version=$1 identifier=$2 session_s=$3 will=$4
login=(-h 127.0.0.1 -V "${version/4/311}" -u admin -P "$QUORATE_PASSWORD")
session=(-i "$identifier" --will-topic "$will" --will-payload gone --will-qos 1)
if ((session_s > 0)); then session+=(-c); fi
if ((session_s > 0 && version == 5)); then session+=(-x "$session_s"); fi
subscriber=

# Turns the lines of `mosquitto_sub -d` into those of an adapter.
translate() {
    local line qos
    while read -r line; do
        case $line in
        *"received CONNACK (0)") echo "connected ?" ;;
        Subscribed*) for qos in ${line##*:}; do echo "subscribed ${qos%,}"; done ;;
        Client*) ;;
        *) echo "$line" ;;
        esac
    done
}

stop() {
    if [[ -n $subscriber ]]; then kill -9 "$subscriber" 2>/dev/null || true; fi
}
trap stop EXIT

echo started
while read -ra words; do
    case ${words[0]} in
    connect)
        stop
        port=${words[1]} filters=()
        for filter in "${words[@]:2}"; do filters+=(-t "$filter"); done
        # It does not start without a filter. Nothing is published to this one.
        if ((${#filters[@]} == 0)); then filters=(-t unused); fi
        stdbuf -oL mosquitto_sub "${login[@]}" -p "$port" "${session[@]}" -q 2 "${filters[@]}" \
            -d -F 'message %t %q %r %p' > >(translate) &
        subscriber=$!
        ;;
    publish)
        message=(-t "${words[1]}" -q "${words[2]}")
        if ((words[3])); then message+=(-r); fi
        printf '%s\n' "${words[@]:4}" | mosquitto_pub "${login[@]}" -p "$port" "${message[@]}" -l
        printf 'published\n%.0s' "${words[@]:4}"
        ;;
    esac
done
