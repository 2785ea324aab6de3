#!/usr/bin/env bash
# Opens the sessions of MQTT that each release has stored with the program Q. Each client has to get exactly the messages
# that waited for it, and a new one the retained messages. The last line is `ok: N comparisons`.
#
#   mqtt/check.sh Q SCRATCH PORT     SCRATCH: a missing or empty directory; PORT: 30 free ports from there on
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/check_mqtt.py" "$@"
