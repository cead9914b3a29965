"""Composes scripts from parts, by a seed. Each script compares the cluster with the built-in `map`.

In a part, `@` is the part's number and `K` is a constant. A part has lines for the script, an
expression of `x`, a statement that changes the expression's value, and lines for a local module.
"""

import random
import textwrap

PARTS = {
    "global": ("G@ = K", "x + G@", "G@ += 1", ""),
    "global's type": ("G@ = K", "G@", "G@ = float(G@) if type(G@) is int else int(G@)", ""),
    "dict": ("D@ = {'a': [K], 'b': {1, 2}}", "(D@, sum(D@['a']))", "D@['a'].append(2)", ""),
    "helper": ("def h@(x): return x * K", "h@(x)", "def h@(x): return -x", ""),
    "default": ("def h@(x, k=K): return x * k", "h@(x)", "h@.__defaults__ = (9,)", ""),
    "attribute of a function": ("def h@(x): return h@.k\nh@.k = K", "h@(x)", "h@.k += 1", ""),
    "closure": (
        "def make@(k):\n    def get(x): return x + k\n    def put(n):\n        nonlocal k\n        k += n\n"
        "    return get, put\nget@, put@ = make@(K)",
        "get@(x)",
        "put@(1)",
        "",
    ),
    "recursion": (
        "B@ = K\ndef even@(n): return odd@(n - 1) if n else B@\ndef odd@(n): return even@(n - 1) if n else 0",
        "even@(x)",
        "B@ += 1",
        "",
    ),
    "class attribute": ("class C@:\n    k = K", "x * C@.k", "C@.k += 1", ""),
    "removed attribute": (
        "class C@:\n    k = K",
        "getattr(C@, 'k', None)",
        "delattr(C@, 'k') if hasattr(C@, 'k') else setattr(C@, 'k', 0)",
        "",
    ),
    "inheritance": (
        "class A@(abc.ABC):\n    k = K\n    def get(self): return self.k\n"
        "class C@(A@):\n    def get(self): return super().get() + 1",
        "(C@().get(), isinstance(C@(), A@), C@)",
        "A@.k += 1",
        "",
    ),
    "registry of subclasses": (
        "class A@:\n    known = []\n    def __init_subclass__(cls): cls.known.append(cls.__name__)\n"
        "class C@(A@):\n    k = K",
        "(A@.known, C@.k)",
        "A@.known.append('more')",
        "",
    ),
    "keywords of a class": (
        "class A@:\n    def __init_subclass__(cls, *, k): cls.k = k\nclass C@(A@, k=K): pass",
        "C@.k",
        "C@.k += 1",
        "",
    ),
    "registry in a module": (
        "import m@\nclass C@(m@.Base):\n    k = K",
        "[(it.__name__, it.k) for it in m@.ALL]",
        "C@.k += 1",
        "ALL = []\nclass Base:\n    def __init_subclass__(cls): ALL.append(cls)",
    ),
    "metaclass that registers": (
        "G@ = [K]\nclass M@(type):\n    def __new__(meta, name, bases, body):\n        G@.append(name)\n"
        "        return super().__new__(meta, name, bases, body)\nclass C@(metaclass=M@): pass",
        "(C@, G@)",
        "G@.append(1)",
        "",
    ),
    "metaclass": (
        "class M@(type):\n    def twice(cls): return 2 * cls.k\nclass C@(metaclass=M@):\n    k = K",
        "C@.twice()",
        "C@.k += 1",
        "",
    ),
    "generic": (
        "T@ = typing.TypeVar('T@')\n@@dataclasses.dataclass\n"
        "class C@(typing.Generic[T@]):\n    it: T@\nG@ = K",
        "C@(G@)",
        "G@ += 1",
        "",
    ),
    "instance": (
        "class C@:\n    def __init__(self): self.k = K\n    @@property\n    def p(self): return self.k\n"
        "O@ = C@()",
        "O@.p",
        "O@.k += 1",
        "",
    ),
    "enum": (
        "class E@(enum.Enum):\n    A = K\n    B = -1\nP@ = E@.A",
        "(P@, P@.value, P@ is E@.A)",
        "P@ = E@.B",
        "",
    ),
    "int enum": (
        "class E@(enum.IntFlag):\n    A = K\n    B = 64\nP@ = E@.A",
        "P@ | E@.B",
        "P@ = E@.B",
        "",
    ),
    "enum with methods": (
        "class E@(str, enum.Enum):\n    A = 'K'\n    def twice(self): return self.value * N@\nN@ = 2",
        "(E@.A, E@('K').twice())",
        "N@ += 1",
        "",
    ),
    "dataclass": (
        "@@dataclasses.dataclass(order=True)\nclass R@:\n    x: int\n    k: int = K\n"
        "    more: list = dataclasses.field(default_factory=list)",
        "(R@(x), dataclasses.asdict(dataclasses.replace(R@(0), x=x)))",
        "@@dataclasses.dataclass\nclass R@:\n    x: int\n    other: int = 0",
        "",
    ),
    "frozen in a set": (
        "@@dataclasses.dataclass(frozen=True)\nclass R@:\n    k: int\nS@ = {R@(K)}",
        "(R@(x) in S@, S@)",
        "S@.add(R@(len(S@)))",
        "",
    ),
    "named tuple": (
        "class N@(typing.NamedTuple):\n    x: int\n    k: int = K\nG@ = 0",
        "N@(x + G@)",
        "G@ += 1",
        "",
    ),
    "cached": (
        "@@functools.lru_cache\ndef c@(): return G@\nG@ = K",
        "c@()",
        "G@ += 1; c@.cache_clear()",
        "",
    ),
    "dispatch": (
        "@@functools.singledispatch\ndef s@(x): return K",
        "s@(x)",
        "s@.register(int, lambda x: -x)",
        "",
    ),
    "exception": (
        "class X@(Exception):\n    def __init__(self, k): super().__init__(f'k={k}')\nG@ = K",
        "X@(G@)",
        "G@ += 1",
        "",
    ),
    "marker": ("M@ = object()\nG@ = [M@, K]", "(G@[0] is M@, G@)", "G@.reverse()", ""),
    "decimal": ("G@ = decimal.Decimal(K)", "G@ / 7", "decimal.getcontext().prec += 1", ""),
    "module's global": ("import m@", "m@.get(x)", "m@.G += 1", "G = K\ndef get(x): return x + G"),
    "module's cache": (
        "import m@",
        "m@.get()",
        "m@.G += 1; m@.load.cache_clear(); m@.SEEN.clear()",
        "import functools\nG, SEEN = K, {}\n@@functools.cache\ndef load(): return G\n"
        "def get(): return load(), SEEN.setdefault(0, G)",
    ),
    "module's dict": ("import m@", "m@.D", "m@.D[len(m@.D)] = 0", "D = {'k': K}"),
    "module's computed global": ("import m@", "m@.G", "m@.G += 1", "G = max(K, 0)"),
    "module's class": (
        "from m@ import C as C@",
        "C@(x).get()",
        "C@.k += 1",
        "class C:\n    k = K\n    def __init__(self, x): self.x = x\n"
        "    def get(self): return self.x * self.k",
    ),
    "module's function": (
        "import m@",
        "m@.outer(x)",
        "m@.inner = lambda x: -x",
        "def inner(x): return x * K\ndef outer(x): return inner(x)",
    ),
    "import in a function": (
        "def i@(x):\n    import m@\n    return m@.get(x)",
        "i@(x)",
        "import m@; m@.G += 1",
        "G = K\ndef get(x): return x * G",
    ),
    "subclass of a module's class": (
        "import m@\nclass C@(m@.Base):\n    def get(self): return super().get() + 1",
        "C@().get()",
        "m@.G += 1",
        "G = K\nclass Base:\n    def get(self): return G",
    ),
}

# Each defines `f` around the expression BODY.
FUNCTIONS = [
    "def f(x): return BODY",
    "f = lambda x: BODY",
    "def outer(n): return lambda x: (n, BODY)\nf = outer(1)",
    "f = functools.partial(lambda n, x: (n, BODY), [1])",
    "class F:\n    def __call__(self, x): return BODY\nf = F()",
    "class F:\n    def run(self, x): return BODY\nf = F().run",
    "class F:\n    @classmethod\n    def run(cls, x): return cls, BODY\nf = F.run",
    "def logged(g):\n    @functools.wraps(g)\n    def wrapper(x): return g(x)\n    return wrapper\n"
    "@logged\ndef f(x): return BODY",
]

# Each computes the list of `f(x)` for the items on the cluster.
WAYS = [
    "list(client.map(f, ITEMS))",
    "[it for _, it in sorted(client.map(f, iter(ITEMS)).as_completed(), key=lambda it: it[0])]",
    "remuda.gather([client.submit(f, x) for x in ITEMS])",
    "list(client.map(lambda g, x: g(x), [f] * len(ITEMS), ITEMS))",
    "list(client.map(lambda it: it, client.map(f, ITEMS)))",
    "client.reduce(list, client.map(f, client.map(abs, ITEMS))).result()",
    "remuda.gather([client.submit(lambda it: it, client.submit(f, x)) for x in ITEMS])",
    "list(client.map(f, ITEMS, buffersize=3))",
]

HEAD = """
import abc, dataclasses, decimal, enum, functools, typing, warnings
warnings.simplefilter("error", remuda.RemudaWarning)
ITEMS = list(range(1, 6))

def described(value):
    if isinstance(value, BaseException):
        return type(value), value.args
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return type(value), described(vars(value))
    if isinstance(value, dict):
        return type(value), [described(it) for it in value.items()]
    return type(value), [described(it) for it in value] if isinstance(value, (list, tuple)) else value

def check(got):
    wanted = list(map(f, ITEMS))
    assert described(got) == described(wanted), (got, wanted)
"""


def compose(seed):
    """Returns the files and the script of a first run, those of a second run, and if they differ."""
    draw = random.Random(seed)
    parts = [PARTS[name] for name in draw.sample(sorted(PARTS), draw.randint(2, 6))]
    function = draw.choice(FUNCTIONS)
    steps = [(draw.randrange(len(parts)), draw.choice(WAYS)) for _ in range(draw.randint(2, 5))]
    edited = draw.choice([None, *range(len(parts))])

    def run(edited):
        def filled(number, field):
            text = parts[number][field].replace("K", "4" if number == edited else "2")
            return text.replace("@@", "\0").replace("@", str(number)).replace("\0", "@")

        numbers = range(len(parts))
        lines = [HEAD, *(filled(n, 0) for n in numbers)]
        lines.append(function.replace("BODY", f"[{', '.join(filled(n, 1) for n in numbers)}]"))
        lines.append("check(list(client.map(f, ITEMS, name=HERE, resume='auto')))")
        for number, way in steps:
            lines += [filled(number, 2), f"check({way})"]
        files = {f"m{n}.py": filled(n, 3) for n in numbers if parts[n][3]}
        return files, textwrap.dedent("\n".join(lines))

    return run(None), run(edited), edited is not None
