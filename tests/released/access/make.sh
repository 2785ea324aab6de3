#!/usr/bin/env bash
# Makes access/VERSION.tar.gz and access/expected/VERSION.json with the program Q: a stopped node with issuers, templates,
# quotas, revocations and transactions, its downloaded backup and its continuous backup. Needs openssl.
#
#   access/make.sh Q SCRATCH PORT VERSION     SCRATCH: a missing or empty directory; PORT: 10 free ports from there on
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/make_access.py" "$@"
