"""Makes a thumbnail of each picture in a folder on the cluster, and puts them on one sheet.

    python contact_sheet.py FOLDER SHEET.png

It needs Pillow. A file that is not a picture is reported and left out.
"""

from __future__ import annotations

import functools
import math
import os
import sys
from pathlib import Path

from PIL import Image, ImageOps

import remuda

SIDE = 48


def thumbnail(folder: Path, name: str) -> Image.Image:
    with Image.open(folder / name) as picture:
        return ImageOps.fit(ImageOps.exif_transpose(picture).convert("RGB"), (SIDE, SIDE))


if len(sys.argv) != 3:
    sys.exit(__doc__)
client = remuda.Client() if "REMUDA_CLUSTER" in os.environ else remuda.LocalCluster().client

folder = Path(sys.argv[1])
names = sorted(str(path.relative_to(folder)) for path in folder.rglob("*") if path.is_file())
# The folder is stored once. Each call gets a path to it, and its worker fetches what it reads.
stored = client.upload(folder)
job = client.map(functools.partial(thumbnail, stored), names)  # type: ignore[arg-type]

thumbnails = []
for name, result in zip(names, job.results(errors="return")):
    if isinstance(result, BaseException):
        print(f"left out {name}: {type(result).__name__}", file=sys.stderr)
    else:
        thumbnails.append(result)
if not thumbnails:
    sys.exit(f"{folder} has no pictures")

columns = math.ceil(math.sqrt(len(thumbnails)))
sheet = Image.new("RGB", (columns * SIDE, math.ceil(len(thumbnails) / columns) * SIDE), "white")
for number, small in enumerate(thumbnails):
    sheet.paste(small, (number % columns * SIDE, number // columns * SIDE))
sheet.save(sys.argv[2])
print(f"{len(thumbnails)} pictures on {sys.argv[2]}")
