#!/usr/bin/env bash
# Makes safeguards/VERSION.tar.gz and safeguards/expected/VERSION.json with the program Q: a stopped node whose log tail and
# continuous backup have commands that the six safeguards would refuse. Q must be able to disable them. Needs openssl.
#
#   safeguards/make.sh Q SCRATCH PORT VERSION     SCRATCH: a missing or empty directory; PORT: 10 free ports from there on
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/make_unguarded.py" "$@"
