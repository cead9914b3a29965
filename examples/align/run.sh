#!/bin/sh
# The paths of a flow start at its own folder.
[ -e flow.toml ] || cp "$(dirname "$0")/flow.toml" .
remuda run --file flow.toml
