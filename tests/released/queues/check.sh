#!/usr/bin/env bash
# Finishes the recorded jobs and repeats the recorded writes with the program Q: in the directory of the node, and after a
# restore from its backup file and from its continuous backup. The last line is `ok: N comparisons`.
#
#   queues/check.sh Q SCRATCH PORT     SCRATCH: a missing or empty directory; PORT: 10 free ports from there on
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/check_queues.py" "$@"
