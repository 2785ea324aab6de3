#!/usr/bin/env bash
# Compares the command line of the program Q with that of the release whose flags and outputs are stored here: no command,
# flag, argument, possible value, default or alias may vanish; typical commands end with the same exit codes, and their
# JSON still has the same keys with values of the same kinds. The last line is `ok: N comparisons`.
#
#   cli/check.sh Q SCRATCH PORT              SCRATCH: a missing or empty directory; PORT: 60 free ports from there on
#   RECORD=1 cli/check.sh Q SCRATCH PORT     adds what is new to flags.txt and shapes.json
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/check_cli.py" "$@"
