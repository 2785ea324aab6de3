#!/usr/bin/env bash
# Opens the clusters of old feature levels with the program Q, and restores their backups. Each must rise to the newest level
# by itself, and have its topics. The last line is `ok: N comparisons`.
#
#   levels/check.sh Q SCRATCH PORT     SCRATCH: a missing or empty directory; PORT: 30 free ports from there on
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/check_levels.py" "$@"
