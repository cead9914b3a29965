#!/usr/bin/env python3
"""Plots a table of `remuda results`. usage: plot.py TABLE PICTURE"""

import sys

import pandas

axes = pandas.read_csv(sys.argv[1]).plot.scatter("r0", "result", ylabel="share of people reached")
axes.figure.savefig(sys.argv[2])
