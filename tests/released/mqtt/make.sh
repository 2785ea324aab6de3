#!/usr/bin/env bash
# Makes mqtt/VERSION.tar.gz and mqtt/expected/VERSION.json with the program Q: the directories of a stopped cluster with
# sessions of MQTT, and the messages that wait for each of them.
#
#   mqtt/make.sh Q SCRATCH PORT VERSION     SCRATCH: a missing or empty directory; PORT: 30 free ports from there on
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/make_mqtt.py" "$@"
