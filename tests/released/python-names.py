"""Prints the public names of the installed Python package and their parameters, as JSON.

With the package of a release, it makes that release's `python-names.json`.
"""

import inspect
import json
import re

import remuda
import remuda._options
import remuda.fsspec
import remuda.joblib

# Users get these objects from the package, so their constructors may change.
RECEIVED = ("File", "Future", "Job", "Lock", "Ref", "Status", "Task", "TaskOutput")


def shown(default):
    """Leaves out an object's address, which differs in each process."""
    return re.sub(" at 0x[0-9a-f]+", "", repr(default))


def parameters(value):
    """Returns the name, the kind and the default of each parameter; None if there are none."""
    function = getattr(value, "__func__", value)
    if not inspect.isfunction(function):
        return None
    return [
        [it.name, it.kind.name, None if it.default is it.empty else shown(it.default)]
        for it in inspect.signature(function).parameters.values()
    ]


def is_ours(value):
    return getattr(value, "__module__", "").partition(".")[0] == "remuda"


def is_public(name, value):
    is_special = name.startswith("__") and inspect.isfunction(value)
    return not name.startswith("_") or (is_special and name not in ("__repr__", "__post_init__"))


def describe(name, value):
    yield name, parameters(value) if is_ours(value) else None
    if inspect.isclass(value):
        for base in reversed(value.__mro__[:-1]):
            if base is not value and not base.__name__.startswith("_"):
                yield f"{name} is a {base.__name__}", None
            if is_ours(base):
                assigned = re.findall(r"\bself\.(\w+)(?::.*)? = ", inspect.getsource(base))
                attributes = dict.fromkeys([*assigned, *getattr(base, "__annotations__", ())])
                for member, it in {**attributes, **vars(base)}.items():
                    if is_public(member, it):
                        yield f"{name}.{member}", parameters(it)


names = {f"remuda.{name}": getattr(remuda, name) for name in [*remuda.__all__, "__version__"]}
for module in (remuda.fsspec, remuda.joblib):
    for name, value in vars(module).items():
        if not name.startswith("_") and getattr(value, "__module__", "") == module.__name__:
            names[f"{module.__name__}.{name}"] = value
found = dict(item for name, value in names.items() for item in describe(name, value))
for name in RECEIVED:
    found.pop(f"remuda.{name}.__init__", None)
for keyword in remuda._options.OptionArguments.__annotations__:
    found[f"remuda.Client.options({keyword}=)"] = None
lines = (f"{json.dumps(name)}: {json.dumps(found[name])}" for name in sorted(found))
print("{\n" + ",\n".join(lines) + "\n}")
