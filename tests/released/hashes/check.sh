#!/usr/bin/env bash
# Replays the log of the node n1 in every recorded cluster with the program Q, without starting it, and compares the state
# hash after its last entry with hashes.json. The last line is `ok: N comparisons`.
#
#   hashes/check.sh Q SCRATCH PORT              SCRATCH: a missing or empty directory; it opens no port
#   RECORD=1 hashes/check.sh Q SCRATCH PORT     adds the hashes of new archives to hashes.json
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/check_hashes.py" "$@"
