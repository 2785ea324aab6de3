#!/usr/bin/env bash
# Gives the program Q every setting of the last release, as environment variables and as a file. Each has to arrive with the
# value that it had then. The last line is `ok: N comparisons`.
#
#   settings/check.sh Q SCRATCH PORT                    SCRATCH: a missing or empty directory; PORT: 10 free ports
#   RECORD=VERSION settings/check.sh Q SCRATCH PORT     first makes VERSION.json from samples.env
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/check_settings.py" "$@"
