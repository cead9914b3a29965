"""The `__main__` of a child that `multiprocessing` spawns in a call. See `_script.pass_to_children`."""

import os
import pickle
import sys

if __name__ == "__mp_main__":
    from remuda import _scope

    _scope.current.namespaces[_scope.MAIN] = globals()
    with open(sys.argv.pop(), "rb") as _file:
        os.unlink(_file.name)
        globals().update(pickle.load(_file))
