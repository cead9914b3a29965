#!/bin/sh
remuda submit --file "$(dirname "$0")/jobs.toml" --reuse=rows --wait
