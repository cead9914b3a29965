#!/bin/sh -e
remuda submit --name epidemic --param r0=0.8,1.2,1.6,2,3 --param seed=1..8 --reuse=rows --wait --script "$(dirname "$0")/epidemic.py" -- {r0} {seed}
remuda results epidemic >table.csv
"$(dirname "$0")/plot.py" table.csv plot.png
