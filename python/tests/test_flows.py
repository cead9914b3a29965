"""Edits random flows, kills their client, planner and nodes, and compares files and executions with a model.

The model knows a task by its command, its row and the texts that it reads. FLOW_SEEDS asks for more flows.
"""

import contextlib
import dataclasses
import json
import os
import random
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from outside import short_or_long

import remuda

PROGRAM = Path(sys.executable).with_name("remuda")
SHAPES = ["temporary", "optional", "product", "filter", "pieces", "pair", "group"]
EDITS = ["lane", "sample", "content", "order", "command", "outside", "numbers", "switch", "none"]
EDITS += ["comment"] * 2


@dataclasses.dataclass
class Task:
    row: dict
    recipe: str
    # None if the row is skipped.
    text: object
    reads: list = dataclasses.field(default_factory=list)
    # What its programs write into the log.
    lines: list = dataclasses.field(default_factory=list)
    is_temporary: bool = False


class Model:
    def __init__(self, seed, folder):
        self.draw = random.Random(seed)
        self.folder = folder
        self.shapes = self.draw.sample(SHAPES, len(SHAPES))
        self.versions = dict.fromkeys([*SHAPES, "read", "report"], 0)
        # Each step also prints a file that lies outside the project.
        self.outside = folder.with_name(f"{folder.name}-outside")
        self.outside.mkdir()
        self.outside_versions = dict(self.versions)
        # An edit of these leaves the outputs equal.
        self.comments = dict.fromkeys([*self.versions, "numbers", "split"], 0)
        self.numbers = ["1", "2"]
        self.is_on = True
        self.lanes = {("a", "1"): "first\n", ("b c", "1"): "bad\n", ("a", "2"): "second\n"}
        self.edit_count = 0
        self.known = set()

    def edit(self):
        self.edit_count += 1
        text = f"{self.draw.choice(['good', 'good', 'bad'])} {self.edit_count}\n"
        lane = self.draw.choice([it for it in self.lanes if it[0] != "a"])
        kind = self.draw.choice(EDITS)
        if kind == "lane":
            self.lanes[lane[0], f"x{self.edit_count}"] = text
        elif kind == "sample":
            self.lanes = {(f"s{self.edit_count}", "1"): text, **self.lanes}
        elif kind == "content":
            self.lanes[lane] = text
        elif kind == "order":
            self.lanes = dict(self.draw.sample(list(self.lanes.items()), len(self.lanes)))
        elif kind == "command":
            self.versions[self.draw.choice(list(self.versions))] += 1
        elif kind == "comment":
            self.comments[self.draw.choice(list(self.comments))] += 1
        elif kind == "numbers":
            self.numbers = self.draw.sample(["1", self.draw.choice("234")], 2)
        elif kind == "outside":
            self.outside_versions[self.draw.choice(list(self.versions))] += 1
        elif kind == "switch":
            self.is_on = not self.is_on
        return kind

    def write(self):
        """Each time, the files move, and the sheet gets another unused column."""
        data = self.folder / f"data{self.edit_count}"
        data.mkdir()
        sheet = [f"note{self.edit_count},sample,lane,reads"]
        files = []
        for (sample, lane), text in self.lanes.items():
            (data / f"{sample}{lane}").write_text(text)
            sheet.append(f"{self.draw.random()},{sample},{lane},{data.name}/{sample}{lane}")
            files.append(Task({"sample": sample, "lane": lane}, text, text))
        (self.folder / "sheet.csv").write_text("\r\n".join(sheet))
        self.text = 'flow = "random"\nkeep-runs = 100\nvars = { on = true }\n'
        self.tasks = []
        tasks = self.step(
            "read", [(it.row, [it]) for it in files], table="sheet.csv", input="in={reads}"
        )
        last = "read"
        for shape in self.shapes:
            tasks = self.add_shape(shape, last, tasks)
            last = shape
        keys = {"input": f"in=job:{last}/stdout", "get": "stdout=out/report"}
        (self.report,) = self.step("report", [({}, tasks)], "cat {inputs:in}", **keys)
        (self.folder / "flow.toml").write_text(self.text)

    def add_text(self, name, columns, code, **keys):
        title = " ".join([name, *(f"{{{it}}}" for it in columns)])
        comment = self.comments.get(name)
        keys |= {"name": name, "shell": f"echo {title} >>{self.folder}/log; {code} # {comment}"}
        self.text += "[[job]]\n" + "".join(
            f"{key} = {json.dumps(it)}\n" for key, it in keys.items()
        )

    def add_task(self, name, row, reads, text, version=""):
        """`text` is None if the task does not start."""
        inputs = [(it.row, it.text) for it in reads if it.text is not None]
        recipe = repr((name, version, self.comments.get(name), row, inputs))
        lines = [" ".join([name, *row.values()])] * (text is not None)
        self.tasks.append(Task(row, recipe, text, reads, lines, name == "temporary"))
        return self.tasks[-1]

    def step(self, name, rows, code="cat {input:in}", /, **keys):
        head = f"{name}{self.versions[name]}"
        outside = f"-{self.outside_versions[name]}"
        (self.outside / name).write_text(outside)
        self.add_text(name, rows[0][0], f"echo {head}$(cat {self.outside}/{name}); {code}", **keys)
        tasks = []
        for row, reads in rows:
            texts = [it.text for it in reads if it.text is not None]
            runs = len(texts) == len(reads) if name == "pair" else bool(texts)
            text = f"{head}{outside}\n{''.join(texts)}" if runs else None
            tasks.append(self.add_task(name, row, reads, text, head + outside))
        return tasks

    def add_shape(self, shape, last, before):
        keys = {"rows": last, "input": f"in=job:{last}/stdout"}
        rows = [(it.row, [it]) for it in before]
        if shape == "temporary":
            return self.step(shape, rows, temporary=True, **keys)
        if shape == "optional":
            tasks = self.step(shape, rows, when="{var:on}", **keys, **{"otherwise.stdout": "in"})
            if self.is_on:
                return tasks
            del self.tasks[-len(tasks) :]
            return before
        if shape == "product":
            self.add_text("numbers", [], f"printf '%s\\n' {' '.join(self.numbers)}")
            self.add_task("numbers", {}, [], "", self.numbers)
            rows = [(row | {"n": n}, reads) for row, reads in rows for n in self.numbers]
            return self.step(shape, rows, param="n=job:numbers/stdout", **keys)
        if shape == "filter":
            code = "! grep -q bad {input:in} || exit 77; cat {input:in}"
            tasks = self.step(shape, rows, code, skip_on=77, **keys)
            for task in tasks:
                task.text = None if "bad" in (task.text or "") else task.text
            return tasks
        if shape == "pair":
            normal = {"sample": "a", "lane": "1", "n": "1"}
            (other,) = (it for it in before if it.row.items() <= normal.items())
            wanted = ",".join(map("=".join, other.row.items()))
            keys["input"] = [keys["input"], f"other=job:{last}[{wanted}]/stdout"]
            rows = [(row, [*reads, other]) for row, reads in rows]
            return self.step(shape, rows, "cat {input:in} {input:other}", **keys)
        if shape == "group":
            samples = dict.fromkeys(it.row["sample"] for it in before)
            rows = [
                ({"sample": it}, [own for own in before if own.row["sample"] == it])
                for it in samples
            ]
            return self.step(shape, rows, "cat {inputs:in}", group_by="sample", **keys)
        return self.add_pieces(before, keys)

    def add_pieces(self, before, keys):
        columns = list(before[0].row)
        self.add_text("split", columns, "split -l 20 -d {input:in} p", output="p*", **keys)
        self.add_text("each", [*columns, "part"], "cat {file}", each_file="job:split/p{part}")
        rows = []
        for old in before:
            self.add_task("split", old.row, [old], old.text)
            lines = (old.text or "").splitlines(keepends=True)
            pieces = []
            for start in range(0, len(lines), 20):
                text = "".join(lines[start : start + 20])
                row = old.row | {"part": f"{start // 20:02}"}
                pieces.append(self.add_task("each", row, [Task(row, "", text)], text))
            rows.append((old.row, pieces))
        keys = {"rows": "each", "group_by": columns, "input": "in=job:each/stdout"}
        return self.step("pieces", rows, "cat {inputs:in}", **keys)

    def predict(self):
        new = [it for it in self.tasks if it.lines and it.recipe not in self.known]
        remade = [it for task in new for it in task.reads if it.is_temporary]
        needed = {it.recipe for it in new + remade}
        self.known |= needed
        return sorted(line for it in self.tasks if it.recipe in needed for line in it.lines)


def planners_of(process):
    """Finds them among the descendants of a process."""
    with contextlib.suppress(OSError):
        if b"\0--plan\0" in Path(f"/proc/{process}/cmdline").read_bytes():
            yield process
        for file in Path(f"/proc/{process}/task").glob("*/children"):
            for child in file.read_text().split():
                yield from planners_of(int(child))


@pytest.mark.parametrize("seed", range(int(os.environ.get("FLOW_SEEDS", short_or_long(1, 8)))))
@pytest.mark.timeout(600)
def test_exactly_the_predicted_tasks_run(seed, tmp_path):
    def run(*words):
        done = subprocess.run(
            [PROGRAM, *words], cwd=tmp_path, capture_output=True, text=True, timeout=200
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    def temporary_jobs():
        jobs = json.loads(run("jobs", "--json", *flow[2:]))
        return [job["job"] for job in jobs if job["name"].startswith("random.temporary.")]

    def kill_planners(worker):
        killed = set()
        with subprocess.Popen([PROGRAM, "wait", "--timeout=200s", *flow], cwd=tmp_path) as waiting:
            while waiting.poll() is None and len(killed) < 3:
                for planner in planners_of(worker):
                    time.sleep(model.draw.random() / 10 * bool(killed))
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(planner, signal.SIGKILL)
                    killed.add(planner)
                time.sleep(0.01)
        return killed

    model = Model(seed, tmp_path)
    flow = ["--file", "flow.toml", "--cluster", tmp_path / ".remuda"]
    run(
        "dev", "--detach", "--masters=1", "--balancers=1", "--storage=1", "--workers=1", "--slots=4"
    )
    try:
        kills = set()
        for victim in [
            "planner",
            "client",
            "planner",
            model.draw.choice(["master", "worker", "storage", "balancer"]),
            "client",
            None,
        ]:
            print(model.shapes, model.edit(), model.edit(), victim)
            model.write()
            (tmp_path / "log").write_text("")
            shutil.rmtree(tmp_path / "out", ignore_errors=True)
            submit = ["submit", *flow, "--set", f"on={model.is_on}"]
            if victim == "client":
                with subprocess.Popen([PROGRAM, *submit, "--wait"], cwd=tmp_path) as client:
                    time.sleep(model.draw.random() / 2)
                    client.kill()
            run(*submit)
            for node in json.loads(run("dev", "status", "--json")):
                if node["tier"] == victim:
                    os.kill(node["pid"], signal.SIGKILL)
                elif (node["tier"], victim) == ("worker", "planner"):
                    kills |= kill_planners(node["pid"])
            run("wait", *flow)
            run("get", *flow)
            assert (tmp_path / "out/report").read_text() == model.report.text
            lines = (tmp_path / "log").read_text().splitlines()
            # The death of a node may cost attempts.
            is_exact = victim in (None, "client", "planner")
            assert sorted(lines if is_exact else set(lines)) == model.predict()
            # The masters drop jobs only once a minute, and the model needs these gone.
            for job in temporary_jobs():
                subprocess.run([PROGRAM, "forget", job, *flow[2:]], timeout=200)
            assert not temporary_jobs()
        assert kills
    finally:
        run("dev", "stop")


def test_python_submits_waits_and_fetches(client, tmp_path):
    file = tmp_path / "flow.toml"
    file.write_text(
        'flow = "py"\nvars = { good = false }\n[[job]]\nname = "one"\nparam = "n=1,2"\n'
        'shell = "{var:good}; echo {n}"\nget = "stdout={n}.txt"\n'
    )
    with pytest.raises(TypeError, match="None"):
        client.submit_flow(file, {"good": None})
    first = client.submit_flow(file)
    with pytest.raises(remuda.ClusterError, match="one n=1: exit code 1"):
        first.wait(60)
    assert client.submit_flow(file, {"good": True}, fresh="one").wait(60)["steps"][0]["done"] == 2
    with pytest.raises(remuda.RemudaError, match="newer run"):
        first.fetch()
    client.flow_run(file).fetch()
    assert (tmp_path / "2.txt").read_text() == "2\n"
    client.flow_run(file).forget()


def test_a_list_for_a_variable_means_the_same_as_in_the_file(client, tmp_path):
    file = tmp_path / "flow.toml"
    file.write_text(
        'flow = "list"\nvars = { all = ["x"] }\n[[job]]\nname = "a"\nparam = "one={var:all}"\n'
        'shell = "echo {one}"\nget = "stdout=out/{one}"\n'
    )
    run = client.submit_flow(file, {"all": ["chr1", "a,b"]})
    run.wait(60)
    run.fetch()
    assert sorted(path.name for path in (tmp_path / "out").iterdir()) == ["a,b", "chr1"]


def test_a_wait_warns_of_what_a_worker_says_about_a_done_task(client, tmp_path):
    file = tmp_path / "flow.toml"
    file.write_text('flow = "left"\n[[job]]\nname = "a"\nshell = "sleep 600 &"\n')
    with pytest.warns(Warning, match="a: 1 task .* left running"):
        client.submit_flow(file).wait(60)
