#!/usr/bin/env bash
# Replays commands that a release has accepted without its safeguards with the program Q. Their results must stay the same,
# whichever safeguards Q applies to new commands. The last line is `ok: N comparisons`.
#
#   safeguards/check.sh Q SCRATCH PORT     SCRATCH: a missing or empty directory; PORT: 10 free ports from there on
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/check_unguarded.py" "$@"
