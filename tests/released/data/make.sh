#!/usr/bin/env bash
# Makes data/VERSION.tar.gz and data/expected/VERSION.json with the program Q: the directories of stopped clusters that
# hold something of everything that the documentation describes.
#
#   data/make.sh Q SCRATCH PORT VERSION     SCRATCH: an empty or missing directory; PORT: 100 free ports from there on
set -euo pipefail
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
PYTHONPATH="$here/../lib:$here/../.." exec python3 -B "$here/make_data.py" "$@"
