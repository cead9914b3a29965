"""Runs `examples/embed`, and reuse with Arrow and Hydra. `make test-libraries` runs it."""

from pathlib import Path

import huggingface_hub
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import remuda

EXAMPLE = (Path(__file__).parents[2] / "examples/embed/embed.py").read_text()


@pytest.fixture(scope="session", autouse=True)
def model_folder():
    """It comes before the workers, whose network has no way out."""
    wanted = ["*.json", "*/model.onnx"]
    return huggingface_hub.snapshot_download("Xenova/all-MiniLM-L6-v2", allow_patterns=wanted)


def test_a_slice_travels_alone_and_is_reused_after_more_rows(apart):
    script = """
        import pyarrow as pa
        batches = pa.table(dict(text=[f"row {{n}}" for n in range({})])).to_batches(500)
        job = client.options(reuse="rows").map(lambda it: it.get_total_buffer_size(), batches, name="slices")
        assert max(job) < 10_000
    """
    for count in (5_000, 5_010):
        apart.run(script.format(count))
    assert "10 of 11 calls reused" in apart.stderr


def test_a_config_of_hydra_counts_by_its_values(apart):
    script = """
        import hydra
        @hydra.main(version_base=None, config_path=".", config_name="config")
        def main(cfg):
            print(*client.options(reuse="rows").map(lambda n, cfg: n * cfg.k, [1], cfg=cfg, name="hydra"))
            time.sleep(1)
        main()
    """
    for value, said in [("2", "1 new"), ("2", "1 of 1 calls reused"), ("3", "the keyword cfg")]:
        apart.write({"config.yaml": f"k: {value}"})
        assert apart.run(script) == value and said in apart.stderr


def test_the_example_equals_a_local_run_after_a_bad_row_and_a_killed_worker(
    apart, model_folder, until
):
    def write(name, texts):
        corpus[name] = texts
        pq.write_table(pa.table({"text": texts}), apart.folder / f"corpus/{name}.parquet")

    corpus = {}
    (apart.folder / "corpus").mkdir()
    write("a", [f"a fox has {n} legs" for n in range(150)])
    write("b", [None, *(f"hen {n}" for n in range(150))])
    apart.env.update(HF_HUB_OFFLINE="1", HF_HUB_CACHE=huggingface_hub.constants.HF_HUB_CACHE)
    first = apart.start(EXAMPLE)
    while "embed:" not in (line := first.stderr.readline()):
        assert line
    with remuda.Client(apart.env["REMUDA_CLUSTER"]) as client:
        until(lambda: client.job("embed").status().running > 2)
    apart.workers[0].kill()
    assert first.wait(300) == 0, first.stderr.read()
    write("a", [f"new {n}" for n in range(10)] + corpus["a"])
    apart.run(EXAMPLE)
    assert "1 of 2 calls reused" in apart.stderr
    assert "300 of 311 calls reused; 10 new or changed, 1 failed before" in apart.stderr
    write("c", ["one more"])
    apart.run(EXAMPLE)
    assert "2 of 3 calls reused" in apart.stderr and "310 of 312" in apart.stderr
    assert "RemudaWarning" not in apart.stderr

    exec(EXAMPLE.partition("folder =")[0], names := {})
    texts = [text for texts in corpus.values() for text in texts if text]
    local = [row["vector"] for row in names["Embedder"](model_folder)(texts)]
    found = pq.read_table(apart.folder / "vectors.parquet").to_pydict()
    assert found["text"] == texts
    np.testing.assert_allclose(found["vector"], local, atol=1e-5)
