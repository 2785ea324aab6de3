#!/usr/bin/env bash
# Lets the users of each recorded node log in and write with the program Q: in the node's own directory, and after a restore
# from its backup file and from its continuous backup. Also restores earlier points of that backup, and continues it. The
# last line is `ok: N comparisons`.
#
#   access/check.sh Q SCRATCH PORT     SCRATCH: a missing or empty directory; PORT: 10 free ports from there on
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/check_access.py" "$@"
