"""Calls see the state of their script, and results belong to that script."""

import os

import pytest

import remuda

# `same` compares the cluster with the built-in `map`, on warm interpreters. Warnings are errors.
SAME = """
    import warnings
    warnings.simplefilter("error", remuda.RemudaWarning)
    def same(function, items=range(8)):
        got = list(client.map(function, items))
        submitted = remuda.gather([client.submit(function, it) for it in items])
        wanted = list(map(function, items))
        assert got == submitted == wanted, (got, submitted, wanted)
        assert [type(it) for it in got] == [type(it) for it in wanted]
"""


def test_a_job_starts_from_what_its_script_sent(scripts):
    text = """
    class Settings:
        factor = 1
    SEEN = []
    def scale(x):
        return x * Settings.factor + getattr(Settings, "offset", 0)
    for Settings.factor in (1, 2, 1, 3, 2):
        same(scale)
    Settings.offset = 5
    same(scale)
    del Settings.offset
    same(scale)
    futures = [client.submit(scale, 10) for Settings.factor in (1, 2, 1, 3, 2) * 20]
    assert remuda.gather(futures) == [10, 20, 10, 30, 20] * 20

    def litter(_, default=[]):
        import decimal, logging
        found = len(SEEN), len(default), hasattr(Settings, "mark"), os.getenv("MARK")
        found += decimal.getcontext().prec, "mark" in sys.path
        SEEN.append(1), default.append(1), sys.path.append("mark")
        Settings.mark = os.environ["MARK"] = "left"
        decimal.getcontext().prec = 3
        return found
    warnings.filterwarnings("ignore", "a call has changed SEEN")
    for _ in range(6):
        assert client.map(litter, [0])[0] == (0, 0, False, None, 28, False)
    """
    scripts.run(SAME + text)


def test_the_settings_of_the_process_travel(scripts):
    text = """
    import decimal, numpy
    def deep(n):
        return n and deep(n - 1) + 1
    def divide(_):
        try:
            return numpy.float64(1) / 0
        except FloatingPointError:
            return "raised"
    sys.setrecursionlimit(3000)
    same(deep, [2000])
    for decimal.getcontext().prec, how in ((50, "raise"), (28, "ignore")):
        numpy.seterr(divide=how)
        same(lambda n: decimal.Decimal(n) / 7)
        same(divide, [0])
    """
    scripts.run(SAME + text)


CLASSES = """
    import collections, dataclasses, enum, typing
    class Verdict(enum.Enum):
        GOOD = 1
        FINE = 1
        BAD = 2
    class Planet(enum.Enum):
        EARTH = (5.9, 6.3)
        def __init__(self, mass, radius):
            self.mass = mass
    class Access(enum.Flag):
        READ, WRITE = 1, 2
    Pair = collections.namedtuple("Pair", "a b")
    class Typed(typing.NamedTuple):
        n: int = 0
    class Slim:
        __slots__ = ("n",)
        def __init__(self, n): self.n = n
        def __eq__(self, other): return self.n == other.n
    class Odd(Exception):
        def __init__(self, n): super().__init__(f"odd {n}")
    @dataclasses.dataclass(frozen=True)
    class Row:
        verdict: Verdict
        more: list = dataclasses.field(default_factory=list)
        class Inner:
            def __eq__(self, other): return type(self) is type(other)
        def limit(self): return LIMIT
    def local_class():
        @dataclasses.dataclass
        class Local:
            n: int
        return Local
    Made, LIMIT, NOTHING = local_class(), 1, object()
    def judge(n):
        assert dataclasses.fields(Row)[0].default is dataclasses.MISSING
        inner = [Row.Inner(), Pair(n, 1), Typed(n), Slim(n), Made(n), NOTHING, Row, Verdict.FINE]
        inner += [Planet.EARTH, Planet.EARTH.mass, Access.READ | Access.WRITE, judge]
        return Row(Verdict.BAD if n % 2 else Verdict.GOOD, inner)
"""


def test_results_are_instances_of_the_scripts_classes_in_every_run(scripts, client, tmp_path):
    text = """
    same(judge)
    same(lambda it: it, [judge(0), NOTHING])
    job = client.map(judge, range(4), name=HERE, resume=True)
    failed = client.map(lambda n: (_ for _ in ()).throw(Odd(n)), [1], name=HERE + "!", resume=True)
    before, LIMIT = dict(vars(Row)), 2
    assert list(job) == list(client.job(HERE)) == list(map(judge, range(4)))
    assert [(type(it), str(it)) for it in failed.results(errors="return")] == [(Odd, "odd 1")]
    assert job[0].limit() == 2 and dict(vars(Row)) == before
    """
    scripts.run(SAME + CLASSES + text)
    scripts.run(SAME + CLASSES + text)
    assert "4 of 4 results are there" in scripts.stderr
    # This process has none of the classes.
    first, second = client.job(str(tmp_path))[:2]
    assert (type(first), first.verdict.name, first.limit()) == (type(second), "GOOD", 1)


def test_a_class_with_other_fields_or_values_does_not_change_a_result(scripts):
    text = """
    import collections, enum
    Point = collections.namedtuple("Point", "x y")
    Side = enum.Enum("Side", "LEFT RIGHT")
    point, side = client.map(lambda n: (Point(x=1, y=2), Side.LEFT), [0], name=HERE, resume="anyway")[0]
    print(point.x, side is Side.LEFT)
    """
    assert scripts.run(text) == "1 True"
    assert scripts.run(text.replace("x y", "y x").replace("LEFT RIGHT", "RIGHT LEFT")) == "1 True"
    assert "class Point from an earlier run" in scripts.stderr


CONFIG = """
    import logging, os, pathlib, re, threading, time
    from collections import OrderedDict
    LOCK, LOG, WORD = threading.Lock(), logging.getLogger(__name__), re.compile("a+")
    BEGAN, FOLDER, NAMES = time.time(), pathlib.Path(__file__).parent, {"a", "b", "c"}
    CUTOFF = 1
    SEED = int(time.time())
    PARAMETERS = {"rate": 1, "layers": [1]}
    REGISTRY, TABLE = {}, []
    _model = None
    class Model:
        size = 1
        def __init__(self): self.depth = 1
    def register(function):
        REGISTRY[function.__name__] = function
        return function
    @register
    def base(): return 1
    shared = Model()
    def set_up(cutoff):
        global CUTOFF
        CUTOFF = cutoff
    def model():
        global _model
        _model = _model or os.urandom(8)
        return os.getpid(), _model
    def state(_):
        return CUTOFF, PARAMETERS, Model.size, base(), sorted(REGISTRY), globals().get("EXTRA")
"""


def test_calls_get_what_the_script_has_assigned_in_a_module(scripts):
    scripts.write(
        {
            "config.py": CONFIG,
            "early.py": "from config import CUTOFF\ndef get(_): return CUTOFF",
            "plugin.py": "import config\n@config.register\ndef more(): pass",
        }
    )
    text = """
    import config, early, plugin
    def late(_):
        import config
        return config.CUTOFF
    config.CUTOFF = 7
    same(late), same(early.get)
    for config.CUTOFF in (5, 1, 1.0, 5):
        same(lambda _: repr(config.state(0)))
    config.set_up(9)
    config.PARAMETERS["layers"].append(2)
    config.Model.size = config.EXTRA = config.SEED = 3
    same(config.state), same(lambda _: config.SEED)
    config.base = lambda: 4
    del config.EXTRA
    same(config.state)
    futures = [client.submit(late, 0) for config.CUTOFF in range(40)]
    assert remuda.gather(futures) == list(range(40))
    config.PARAMETERS["layers"] = [{"width": 0}]
    config.TABLE.extend(range(20_000))
    get = lambda: config.PARAMETERS["layers"][0]["width"]
    futures = [client.submit(get) for config.PARAMETERS["layers"][0]["width"] in range(20)]
    assert remuda.gather(futures) == list(range(20))
    config.base = lambda: STEP
    futures = []
    for STEP in range(20):
        futures.append(client.submit(lambda: config.base()))
    assert remuda.gather(futures) == list(range(20))
    models = [it for _ in range(4) for it in client.map(lambda _: config.model(), range(4))]
    assert len(set(models)) == len(dict(models)) < len(models)
    """
    scripts.run(SAME + text)
    # The next script finds the module as its file has it.
    scripts.run(
        SAME + "\n    import config, early, plugin\n    same(lambda _: config.state(0)[:4])"
    )


@pytest.mark.parametrize(
    ("change", "read"),
    [
        ("config.shared.depth = 2", "config.shared.depth"),
        ("config.PARAMETERS['lock'] = config.LOCK", "config.state(0)[0]"),
        ("open('config.py', 'a').write('def base(): return 2')", "config.state(0)[0]"),
    ],
    ids=["object", "not picklable", "edited"],
)
def test_a_call_that_reads_another_value_of_a_module_raises(scripts, change, read):
    scripts.write({"config.py": CONFIG})
    scripts.run(f"""
        import config, warnings
        {change}
        def late(n):
            if n == 19:
                import config
                return {read}
        def errors(function):
            results = client.map(function, range(20)).results(errors="return")
            return [it.code for it in results if isinstance(it, remuda.ResultDiffers)]
        assert errors(late)[-1:] == ["other_value"]
        assert errors(lambda _: {read}) == ["other_value"] * 20
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            assert errors(lambda _: config.CUTOFF) == []
        assert {{it.message.code for it in caught}} == {{"other_value"}}
        os.environ["REMUDA_SILENCE"] = "other_value"
        assert errors(lambda _: {read}) == []
    """)


def test_globals_that_the_code_does_not_name_travel(scripts):
    text = """
    import pandas
    class Base: pass
    class Child(Base): pass
    LIMIT, sys.argv[1:] = 3, ["--flag"]
    same(lambda x: eval("LIMIT * x"))
    same(lambda x: globals().get("LIMIT", 0))
    same(lambda x: len(pandas.DataFrame({"a": [1, 5]}).query("a > @LIMIT")), [0])
    same(lambda x: (Base.__subclasses__(), sys.argv))
    """
    scripts.run(SAME + text)


def test_a_call_that_counts_or_collects_in_a_variable_of_the_script_is_named(scripts):
    scripts.run("""
        COUNT, CACHE, model = 0, {}, None
        def count(n):
            global COUNT, model
            COUNT += 1
            model = CACHE[n] = n
        def collector(found):
            return lambda n: found.append(n)
        list(client.map(count, range(9))), list(client.map(collector([]), range(9)))
    """)
    assert [it.partition("has changed ")[2][:6] for it in scripts.stderr.splitlines()[::2]] == [
        "COUNT.",
        "found.",
    ]


def test_a_generator_that_changes_what_calls_use_is_named(scripts):
    scripts.run("""
        STATE = {}
        def items():
            for STATE["n"] in range(3):
                yield 0
        def functions():
            global N
            for N in range(3):
                yield lambda: N
        assert list(client.map(lambda it: it(), functions())) == [0, 1, 2]
        list(client.map(lambda _: STATE["n"], items()))
    """)
    assert "reading the items has changed STATE" in scripts.stderr


DRAWS = """
    import functools, random, warnings
    import numpy as np
    warnings.simplefilter("error", remuda.RemudaWarning)
    def drawn(function, items=range(40)):
        results = list(client.map(function, items).results(errors="return"))
        codes = [it.code for it in results if isinstance(it, remuda.ResultDiffers)]
        return codes, len(set(results)), results
"""


def test_the_global_generators_are_not_copied_and_own_seeds_are_accepted(scripts):
    text = """
    from random import random as draw
    from numpy.random import rand
    import scipy.stats
    normal, unused = scipy.stats.norm(), np.random.RandomState(0)
    for function in (lambda _: draw(), lambda _: rand(), lambda _: normal.rvs() + 0 * id(unused)):
        assert drawn(function)[:2] == ([], 40)
    seeds = np.random.SeedSequence(7).spawn(40)
    def simulate(seed):
        return np.random.default_rng(seed).random()
    assert drawn(simulate, seeds) == ([], 40, list(map(simulate, seeds)))
    assert drawn(lambda it: it.random(), map(random.Random, range(40)))[:2] == ([], 40)
    """
    scripts.run(DRAWS + text)


def test_a_draw_from_a_copied_generator_raises_unless_the_script_waives_that(scripts):
    scripts.write(
        {"noise.py": "import random\nOWN = random.Random(1)\ndef draw(_): return OWN.random()"}
    )
    text = """
    import noise
    refused = ["copied_value"] * 40
    for generator in (random.Random(0), np.random.default_rng(0), np.random.RandomState(0)):
        os.environ["REMUDA_SILENCE"] = "copied_value"
        first = drawn(lambda _: generator.random())
        assert first[:2] == ([], 1) and first == drawn(lambda _: generator.random())
        del os.environ["REMUDA_SILENCE"]
        assert drawn(lambda _: generator.random())[0] == refused
        assert drawn(functools.partial(lambda it, _: it.random(), generator))[0] == refused
        # The first copy gives the numbers that the script would get.
        assert drawn(lambda it: it.random(), [generator] * 40)[0][:39] == refused[1:]
    assert drawn(noise.draw)[0] == refused
    bits, seeds = np.random.PCG64(1), np.random.SeedSequence(1)
    assert drawn(lambda _: np.random.Generator(bits).random())[0] == refused
    assert drawn(lambda _: np.random.default_rng(seeds.spawn(1)[0]).random())[0] == refused
    assert drawn(lambda n: np.random.default_rng(seeds).random(n).size)[:2] == ([], 40)
    """
    scripts.run(DRAWS + text)


def test_a_seed_of_the_script_that_calls_do_not_have_gives_a_warning(scripts):
    text = """
    np.random.seed(0)
    def own(n):
        np.random.seed(n)
        return np.random.rand()
    with warnings.catch_warnings(record=True) as warned:
        warnings.simplefilter("always")
        assert drawn(lambda _: np.random.rand())[:2] == ([], 40)
    assert {it.message.code for it in warned} == {"other_value"}
    assert drawn(own) == ([], 40, list(map(own, range(40))))
    assert drawn(abs)[0] == []
    """
    scripts.run(DRAWS + text)


def test_a_local_cluster_inherits_the_environment_and_keeps_it_out_of_jobs(monkeypatch, tmp_path):
    def read():
        return os.environ.get("TRIAL_MODE")

    secret = os.urandom(16).hex()
    monkeypatch.setenv("TRIAL_MODE", secret)
    with remuda.LocalCluster(1, folder=tmp_path / "cluster") as cluster:
        assert cluster.client.map(lambda _: read() == secret[::-1][::-1], [0])[0]
        monkeypatch.setenv("TRIAL_MODE", "later")
        with pytest.raises(remuda.ResultDiffers, match="TRIAL_MODE"):
            cluster.client.submit(read).result()
        assert cluster.client.options(env=["TRIAL_MODE"]).submit(read).result() == "later"
    monkeypatch.setenv("TRIAL_MODE", hidden := os.urandom(16).hex())
    with remuda.LocalCluster(1, folder=tmp_path / "cluster") as cluster:
        assert cluster.client.map(lambda _: len(read()), [0], name="named")[0] == 32
    files = (it for it in (tmp_path / "cluster").rglob("*") if it.is_file())
    assert not any(hidden.encode() in it.read_bytes() for it in files)


def test_a_call_that_reads_a_variable_that_it_lacks_raises(scripts):
    scripts.env["TRIAL_MODE"] = "full"
    scripts.write(
        {"mode.py": "import os\ndef read(): return os.getenv('TRIAL_MODE')\ndef one(): return 1"}
    )
    scripts.run("""
        import mode
        def read():
            return os.getenv("TRIAL_MODE", "default")
        prepared = client.options(initializer=lambda: os.environ.update(TRIAL_MODE="set"))
        for function in (read, mode.read):
            assert client.submit(function).exception().code == "other_value"
            assert client.options(env={"TRIAL_MODE": None}).submit(function).result() == "full"
            assert prepared.submit(function).result() == "set"
        assert client.submit(mode.one).result() == 1
    """)


LOADS_ONCE = """
    import os
    _weights = _load = None
    def load(path):
        global _weights, _load
        with open(path) as file:
            _weights = file.read()
        _load = os.urandom(8)
    def predict(_, path=None):
        if _weights is None:
            load(path)
        return _weights
    def which_load(_, path):
        predict(0, path)
        return _load
"""


def test_a_new_run_of_a_script_loads_its_model_anew(scripts):
    for weights in ("old", "new"):
        scripts.write({"model.py": LOADS_ONCE, "weights": weights})
        script = "import model; print(client.submit(model.predict, 0, HERE + '/weights').result())"
        assert scripts.run(script) == weights


def test_one_run_loads_its_model_anew_only_after_a_change(scripts):
    scripts.write({"model.py": LOADS_ONCE})
    scripts.run("""
        import model, pathlib
        path = pathlib.Path(HERE, "weights")
        client = client.options(cpus="all")
        reusing = client.options(reuse="rows")
        prepared = reusing.options(initializer=model.load, initargs=(path,))
        for number, start in enumerate([
            lambda: client.map(model.predict, [0], path=client.upload(path)),
            lambda: reusing.map(model.predict, [0], [path], name=HERE + "-item"),
            lambda: reusing.map(model.predict, [0], [client.upload(path)], name=HERE + "-upload"),
            lambda: prepared.map(model.predict, [0], name=HERE + "-initializer"),
        ]):
            for weights in (f"old {number}", f"new {number}"):
                path.write_text(weights)
                assert list(start()) == [weights]
        loads = set()
        for number in range(3):
            pathlib.Path("batch").write_text(str(number))
            loads.update(client.map(model.which_load, [client.upload("batch")], path=path))
        assert len(loads) == 1
    """)
