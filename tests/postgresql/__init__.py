"""A package, so that mypy can tell its `check` from the other modules of that name."""
