#!/usr/bin/env bash
# Opens what the release VERSION (default: every one that has an archive here) has stored with the program Q, and compares
# what users see with what they saw then; writes, restarts, restores. The last line is `ok: N comparisons`.
#
#   data/check.sh Q SCRATCH PORT [VERSION]     SCRATCH: a missing or empty directory; PORT: 100 free ports from there on
#
# ORDER="n3 n1 n2": in which order the nodes start first. KEEP=1: keep SCRATCH. PATIENCE=60: seconds for what has to happen.
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/check_data.py" "$@"
