#!/usr/bin/env bash
# Runs a program that follows the Java pages of the last release against a node of the program Q: with the released library,
# and with the library whose source is the folder CLIENT. The last line is `ok: N comparisons`. Needs JDK 17 and Maven, which
# fetches the dependencies of the library.
#
#   java/check.sh Q SCRATCH PORT CLIENT                    SCRATCH: a missing or empty directory; PORT: 10 free ports
#   RECORD=VERSION java/check.sh Q SCRATCH PORT CLIENT     first makes VERSION.jar from CLIENT
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/check_java.py" "$@"
