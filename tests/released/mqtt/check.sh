#!/usr/bin/env bash
# Opens the sessions of MQTT that each release has stored with the program Q. Each client has to get exactly the messages
# that waited for it, and a new one the retained messages. The last line is `ok: N comparisons`.
#
#   mqtt/check.sh Q SCRATCH PORT     SCRATCH: a missing or empty directory; PORT: 30 free ports from there on
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
# On a loaded machine, a slow node must not count as lost: its clients would be disconnected.
export QUORATE_CLUSTER_QUORUM_TIMEOUT=30s QUORATE_CLUSTER_NODE_LOST_TIMEOUT=30s
PYTHONPATH="$here/../lib" exec python3 -B "$here/check_mqtt.py" "$@"
