"""The `__main__` of a child that `multiprocessing` spawns in a call. See `_script.pass_to_children`."""

import pickle
import sys
from typing import Any

if __name__ == "__mp_main__":
    from remuda import _scope

    _scope.current.namespaces[_scope.MAIN] = globals()
    _pickled: Any = sys.argv.pop()
    globals().update(pickle.loads(_pickled))
