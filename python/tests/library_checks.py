"""Compares real uses of libraries with a local run, on two workers. `make test-libraries` runs it."""

import textwrap

import pytest

# Each defines `work`, with a model that depends on {n}.
USES = {
    "numba": """
        import numba
        model = numba.njit(lambda x: x * {n})
        half = numba.vectorize(lambda x: x / 2)
        work = lambda x: float(half(model(x)))""",
    "torch": """
        import torch
        torch.manual_seed({n})
        model = torch.nn.Sequential(torch.nn.Linear(2, 4), torch.nn.Tanh(), torch.nn.Linear(4, 1))
        work = lambda x: model(torch.ones(2) * x).item()""",
    "sklearn": """
        from sklearn.feature_extraction.text import TfidfVectorizer
        model = TfidfVectorizer(stop_words=["the"]).fit(["the red fox"] + ["red hen"] * {n})
        work = lambda x: model.transform(["red" + " fox" * x]).sum()""",
    "search": """
        from sklearn import linear_model, model_selection
        model = model_selection.GridSearchCV(linear_model.Ridge(), dict(alpha=[1, 2]), cv=2)
        model.fit([[1], [2], [3], [4]], [1, 2, 4, {n}])
        work = lambda x: model.predict([[x]])[0]""",
    "scipy": """
        import scipy.spatial
        model = scipy.spatial.cKDTree([(it, {n}) for it in range(200)])
        work = lambda x: model.query((x, 0))""",
    "xarray": """
        import pint_xarray, xarray
        if not os.path.exists("{n}.nc"):
            xarray.Dataset(dict(v=("t", [1.0, {n}]))).to_netcdf("{n}.nc")
        model = xarray.open_dataset("{n}.nc").load()
        work = lambda x: float(model.v.pint.quantify("m").pint.to("cm").sum().pint.magnitude) * x""",
    "statsmodels": """
        import numpy as np, pandas
        from statsmodels.formula.api import ols
        model = pandas.DataFrame(dict(a=[1, 2, 3, 4], y=[2, 3, 5, {n}]))
        work = lambda x: round(ols("y ~ np.log(a)", model * x).fit().params.iloc[1], 9)""",
    "glm": """
        import statsmodels.api as sm
        model = sm.GLM([2, 3, 5, {n}], [[1, 1], [1, 2], [1, 3], [1, 4]]).fit()
        work = lambda x: model.predict([1, x])[0]""",
    "dask": """
        import dask.array
        model = dask.array.arange(100, chunks=10) * {n}
        work = lambda x: int((model + x).sum().compute())""",
}

COMPARISON = """
results = list(client.map(lambda x: (work(x), time.time()), [1, 2], name="{name}", resume="auto"))
assert [it[0] for it in results] == [work(1), work(2)], results
print(results)
"""


@pytest.mark.parametrize("name", USES)
def test_an_unchanged_model_resumes_and_a_changed_one_does_not(apart, name):
    script, printed = textwrap.dedent(USES[name]) + COMPARISON, []
    for n in (2, 2, 3):
        printed.append(apart.run(script.format(n=n, name=name)))
        assert "RemudaWarning" not in apart.stderr
    assert printed[0] == printed[1] != printed[2]


def test_dask_gives_the_local_results_and_uses_all_slots(apart):
    apart.run("""
        import dask, dask.array, dask.bag, dask.dataframe, numpy, pandas
        rows = pandas.DataFrame({"key": numpy.arange(4000) * 7 % 4000, "group": numpy.arange(4000) % 9})
        table, executor = dask.dataframe.from_pandas(rows, npartitions=8), remuda.Executor()
        array = dask.array.arange(3600, chunks=600).reshape(60, 60)
        groups = dask.bag.range(500, 5).groupby(lambda n: n % 7).map(lambda it: sum(it[1]))
        for it in (table.merge(table, on="key"), table.set_index("key"), table.groupby("group").median(),
                   table.drop_duplicates("key"), array @ array.T.rechunk(20), groups):
            ours, local = (numpy.array(it.compute(scheduler=by)).tolist() for by in (executor, "sync"))
            assert sorted(ours) == sorted(local)
        array.store(out := numpy.zeros((60, 60)), scheduler=executor)
        assert out.sum() == sum(range(3600))
        start = dask.delayed(lambda: (time.time(), time.sleep(4))[0])
        starts = dask.compute(*(start() for _ in range(4)), scheduler=executor)
        assert max(starts) - min(starts) < 4
    """)
    assert "RemudaWarning" not in apart.stderr


def test_a_zarr_folder_that_workers_do_not_see_is_an_error_and_not_zeros(apart):
    apart.run("""
        import dask.array, numpy, pytest, xarray
        xarray.Dataset(dict(v=("t", [1, 2, 3]))).to_zarr(HERE + "/data")
        array, executor = dask.array.from_zarr(HERE + "/data/v") + 1, remuda.Executor()
        for step in (array.sum(), array.to_zarr(HERE + "/copy", compute=False)):
            with pytest.raises(remuda.ClusterError, match="does not see the zarr folder"):
                step.compute(scheduler=executor)
        array.store(out := numpy.zeros(3), scheduler=executor)
        assert list(out) == [2, 3, 4]
        import zarr
        for target in (zarr.zeros(3), zarr.open("memory://a", mode="w", shape=3, dtype="i8")):
            array.store(target, lock=False, scheduler=executor)
            assert list(target[:]) == [2, 3, 4]
        one_chunk = zarr.open(HERE + "/locked", mode="w", shape=400, chunks=400, dtype="i8")
        dask.array.ones(400, chunks=10).store(one_chunk, scheduler=executor)
        assert one_chunk[:].sum() == 400
        loaded = xarray.open_zarr(HERE + "/data").load()
        assert client.submit(lambda it: it, loaded).result().v.sum() == 6
    """)


def test_an_untouched_local_module_gives_no_warning(apart):
    module = """
        import dask, loguru, numba, pint, sqlalchemy.orm as orm
        units, log = pint.UnitRegistry(), loguru.logger.bind(part="kit")
        fast, each, later = numba.njit(lambda x: x), numba.vectorize(lambda x: x), dask.delayed(abs)
        class Base(orm.DeclarativeBase): pass
        class Row(Base):
            __tablename__ = "rows"
            id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
        def work(x): return log and (each(fast(later(Row(id=x).id).compute())) * units.m).magnitude
    """
    apart.write({"kit.py": module})
    assert apart.run("import kit; print(*client.map(kit.work, [-3]))") == "3"
    assert apart.stderr == ""


def test_a_changed_graph_of_a_local_module_gives_a_warning(apart):
    apart.write(
        {
            "net.py": "import networkx\ng = networkx.path_graph(3)\ng.edges\ndef size(): return len(g)"
        }
    )
    apart.run("import net; net.g.add_edge(7, 8); client.submit(net.size).result()")
    assert "net.g" in apart.stderr
