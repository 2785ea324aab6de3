#!/usr/bin/env bash
# Starts two of the three members of each recorded cluster with the program Q. A cluster at level 8 or above must serve. An
# older one must refuse, and name the remedy. After the member has started or was removed, each must rise to the newest level
# and have its topics. The last line is `ok: N comparisons`.
#
#   missing/check.sh Q SCRATCH PORT     SCRATCH: a missing or empty directory; PORT: 30 free ports from there on
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/check_missing.py" "$@"
