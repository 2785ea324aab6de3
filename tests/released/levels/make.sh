#!/usr/bin/env bash
# Makes levels/VERSION.tar.gz and levels/expected/VERSION.json with the program Q: three stopped nodes at an old feature level.
#
#   levels/make.sh Q SCRATCH PORT VERSION first    Q is 46f4cd3, which has only topics and sessions, and makes no backups
#   levels/make.sh Q SCRATCH PORT VERSION pinned   pins the cluster at level 7, and records both kinds of backup too
#
# SCRATCH is a missing or empty directory, and PORT is the first of 30 free ports.
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/make_levels.py" "$@"
