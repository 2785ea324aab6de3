#!/usr/bin/env bash
# Compares the ports for browsers and for health of the program Q with those of the release whose answers are stored here:
# every request of /openapi.json has the same status, headers and keys; no metric has vanished; and a program for Node that
# was written for the JavaScript client of that release works with the client that Q serves, and with its own old copy.
# The last line is `ok: N comparisons`. Needs Node 20.10 or later.
#
#   http/check.sh Q SCRATCH PORT              SCRATCH: a missing or empty directory; PORT: 30 free ports from there on
#   RECORD=1 http/check.sh Q SCRATCH PORT     stores answers.json and metrics.txt anew
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/check_http.py" "$@"
