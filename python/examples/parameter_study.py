"""Cross-validates a support vector machine for 36 pairs of parameters, and plots the accuracy.

    python parameter_study.py PICTURE.png

It needs scikit-learn and matplotlib. On a lasting cluster, a second run computes only what is missing.
"""

from __future__ import annotations

import itertools
import os
import sys

from matplotlib.figure import Figure
from sklearn.datasets import load_digits
from sklearn.model_selection import cross_val_score
from sklearn.svm import SVC

import remuda

if len(sys.argv) != 2:
    sys.exit(__doc__)
client = remuda.Client() if "REMUDA_CLUSTER" in os.environ else remuda.LocalCluster().client

pixels, digits = load_digits(return_X_y=True)
pixels, digits = pixels[:500], digits[:500]
penalties = [10.0**power for power in range(-2, 4)]
gammas = [10.0**power for power in range(-6, 0)]


def accuracy(pair: tuple[float, float]) -> float:
    model = SVC(C=pair[0], gamma=pair[1])
    return float(cross_val_score(model, pixels, digits, cv=3).mean())


pairs = list(itertools.product(penalties, gammas))
scores = dict(zip(pairs, client.map(accuracy, pairs, name="svm-study", resume=True)))

figure = Figure(layout="constrained")
axes = figure.subplots()
image = axes.imshow([[scores[c, gamma] for gamma in gammas] for c in penalties], origin="lower")
axes.set_xticks(range(len(gammas)), [f"{it:g}" for it in gammas])
axes.set_yticks(range(len(penalties)), [f"{it:g}" for it in penalties])
axes.set(xlabel="gamma", ylabel="C", title="Handwritten digits, 3-fold cross-validation")
figure.colorbar(image, label="accuracy")
figure.savefig(sys.argv[1])

best = max(pairs, key=scores.__getitem__)
print(f"best: C={best[0]:g} gamma={best[1]:g} accuracy={scores[best]:.3f}")
