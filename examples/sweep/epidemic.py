#!/usr/bin/env python3
"""Prints the share of people that an epidemic reaches. usage: epidemic.py R0 SEED"""

import random
import sys

PEOPLE = 20_000

r0, draw = float(sys.argv[1]), random.Random(int(sys.argv[2]))
susceptible, infected = PEOPLE - 20, 20
while infected:
    infection = r0 * susceptible / PEOPLE
    if draw.random() < infection / (infection + 1):
        susceptible, infected = susceptible - 1, infected + 1
    else:
        infected -= 1
print(1 - susceptible / PEOPLE)
