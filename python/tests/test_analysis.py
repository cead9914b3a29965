"""A real analysis gives on a cluster what it gives alone, in a script and in a notebook's kernel."""

import functools
import textwrap

import pytest
from jupyter_client.manager import KernelManager

FEATURES = """
    import pandas as pd
    from sklearn.datasets import load_wine

    SCALED = False

    def table():
        frame = load_wine(as_frame=True).frame
        x = frame.drop(columns="target")
        return (x - x.mean()) / x.std() if SCALED else x, frame["target"]
"""

DEFINITIONS = """
    import dataclasses, enum, functools
    import numpy as np, pandas as pd
    from sklearn.neighbors import KNeighborsClassifier
    import features

    features.SCALED = True

    class Verdict(enum.Enum):
        GOOD = 1
        POOR = 2

    @dataclasses.dataclass
    class Fit:
        neighbours: int
        score: float
        verdict: Verdict = None

    @functools.lru_cache
    def data():
        return features.table()

    def fit(row, seed):
        x, y = data()
        chosen = np.random.default_rng(seed).random(len(y)) < row.share
        model = KNeighborsClassifier(row.neighbours).fit(x[chosen], y[chosen])
        return Fit(row.neighbours, model.score(x[~chosen], y[~chosen]))

    def judge(it, *, bar):
        return dataclasses.replace(it, verdict=Verdict.GOOD if it.score > bar else Verdict.POOR)

    def summary(fits):
        good = pd.DataFrame(vars(it) for it in fits if it.verdict is Verdict.GOOD)
        return good.groupby("neighbours")["score"].agg(["count", "mean"])
"""

ANALYSIS = """
    grid = list(pd.DataFrame({"neighbours": [1, 5, 9] * 4, "share": 0.6}).itertuples())
    seeds = np.random.SeedSequence(1).spawn(len(grid))
    fits = client.map(fit, grid, seeds, name=HERE + " fits", resume=True)
    judged = client.map(judge, fits, bar=0.94, name=HERE + " judged", resume=True)
    table = client.reduce(summary, judged, name=HERE + " table", resume=True).result()
    alone = [judge(it, bar=0.94) for it in map(fit, grid, seeds)]
    print(list(judged) == alone, table.equals(summary(alone)), 0 < table["count"].sum() < len(grid))
"""


def test_an_analysis_in_a_script(scripts):
    scripts.write({"features.py": FEATURES})
    assert (scripts.run(DEFINITIONS + ANALYSIS), scripts.stderr) == ("True True True", "")
    assert scripts.run(DEFINITIONS + ANALYSIS) == "True True True"
    assert scripts.stderr.count("took up") == len(scripts.stderr.splitlines()) == 3


class Notebook:
    """A real kernel. A cell gives its outputs as text, by their kinds."""

    def __init__(self, manager):
        self.manager = manager
        self.client = manager.client()
        self.client.start_channels()
        self.client.wait_for_ready(60)

    def run(self, cell, on_output=lambda text: None, on_html=lambda text: None):
        outputs = {"stdout": "", "stderr": "", "html": "", "error": ""}

        def take(message):
            content = message["content"]
            if "text" in content:
                outputs[content["name"]] += content["text"]
                on_output(content["text"])
            outputs["html"] += content.get("data", {}).get("text/html", "")
            on_html(outputs["html"])
            outputs["error"] += "\n".join(content.get("traceback", ()))

        # By default the kernel skips a cell that comes right after an error.
        self.client.execute_interactive(
            textwrap.dedent(cell), output_hook=take, timeout=100, stop_on_error=False
        )
        return outputs


@pytest.fixture
def notebook(scripts, tmp_path_factory):
    folder = tmp_path_factory.mktemp("kernel")
    manager = KernelManager(
        transport="ipc", ip=str(folder / "ipc"), connection_file=str(folder / "c.json")
    )
    manager.start_kernel(cwd=scripts.folder, env={**scripts.env, "IPYTHONDIR": str(folder)})
    try:
        notebook = Notebook(manager)
        notebook.run("import os, time, remuda\nclient, HERE = remuda.Client(), os.getcwd()")
        yield notebook
        notebook.client.stop_channels()
    finally:
        manager.shutdown_kernel(now=True)


def test_an_analysis_in_a_notebook_whose_cells_run_again(notebook, scripts):
    scripts.write({"features.py": FEATURES})
    for taken_up in (0, 3):
        notebook.run(DEFINITIONS)
        outputs = notebook.run(ANALYSIS)
        assert (outputs["stdout"], outputs["error"]) == ("True True True\n", "")
        assert outputs["stderr"].count("took up") == len(outputs["stderr"].splitlines()) == taken_up
    notebook.run(DEFINITIONS)
    assert notebook.run("print(isinstance(judged[0], Fit))")["stdout"] == "True\n"


def test_a_notebook_shows_state_progress_and_tracebacks(notebook, scripts):
    start = "cluster = remuda.LocalCluster(3, folder='<b>')\ncluster"
    for _ in range(2):
        shown = notebook.run(start)["html"]
        assert "&lt;b&gt;" in shown and "<td>1</td><td>3</td>" in shown
    assert "<th>running tasks</th>" in notebook.run("client")["html"]
    cell = """
        def await_file(name):
            while not os.path.exists(os.path.join(HERE, name)):
                time.sleep(0.05)
        job = client.map(await_file, [".", "go"])
        job.wait(progress=True);
    """
    half = '<progress value="1" max="2">'
    waited = notebook.run(cell, on_html=lambda text: half in text and scripts.write({"go": ""}))
    assert waited["html"].index(half) < waited["html"].index('<progress value="2" max="2">')
    assert "<td>done</td>" in notebook.run("job")["html"]
    assert "is closed" in notebook.run("cluster.close()\ncluster")["html"]
    notebook.run("def divide(n):\n    return n / 0")
    cause = notebook.run("print(client.submit(divide, 1).exception().__cause__)")["stdout"]
    assert "return n / 0" in cause


@pytest.mark.parametrize(
    "wait",
    ["list(client.map(nap, range(9)))", "client.gather([client.submit(nap, n) for n in range(9)])"],
)
def test_an_interrupt_in_a_notebook_cancels_the_work(notebook, client, until, wait):
    before = {job.id for job in client.jobs(1000)}
    notebook.run("def nap(n):\n    print('napping')\n    time.sleep(100)")
    # More output may follow, and a kernel that is interrupted during its traceback sends no reply.
    interrupt_once = functools.cache(notebook.manager.interrupt_kernel)
    assert "KeyboardInterrupt" in notebook.run(wait, lambda _: interrupt_once())["error"]
    jobs = [job for job in client.jobs(1000) if job.id not in before]
    until(lambda: jobs and all(job.status().state == "cancelled" for job in jobs))
    assert notebook.run("print(client.submit(abs, -1).result())")["stdout"] == "1\n"


@pytest.mark.parametrize("wait", ["client.submit(tell, {}).result()", "client.map(tell, [{}])[0]"])
def test_a_notebook_shows_output_in_the_cell_that_waits(notebook, tmp_path, wait):
    notebook.run(
        """
        def tell(n):
            print("cell", n, flush=True)
            deadline = time.monotonic() + 20
            while not os.path.exists(f"{HERE}/seen {n}"):
                assert time.monotonic() < deadline
                time.sleep(0.02)
        """
    )
    for n in range(3):
        outputs = notebook.run(wait.format(n), lambda _, n=n: (tmp_path / f"seen {n}").touch())
        assert (outputs["stderr"], outputs["error"]) == (f"[tell, task 0] cell {n}\n", "")
