#!/usr/bin/env bash
# Makes queues/VERSION.tar.gz and queues/expected/VERSION.json with the program Q: a stopped node with jobs in every state,
# webhooks and idempotency keys, its downloaded backup and its continuous backup.
#
#   queues/make.sh Q SCRATCH PORT VERSION     SCRATCH: a missing or empty directory; PORT: 10 free ports from there on
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/make_queues.py" "$@"
