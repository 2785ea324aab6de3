#!/usr/bin/env bash
# Runs programs that were written for the released Python clients against a node of the program Q: with the wheel of the
# last release, and with the client whose source is the folder CLIENT. The last line is `ok: N comparisons`. Needs Python 3.11
# and pip, which installs the clients and their dependencies into SCRATCH.
#
#   python/check.sh Q SCRATCH PORT CLIENT     SCRATCH: a missing or empty directory; PORT: 10 free ports from there on
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/check_python.py" "$@"
