import os
import threading
import weakref

import joblib
import numpy as np
import pytest

import remuda
import remuda.joblib


@pytest.fixture(autouse=True)
def backend(cluster):
    with joblib.parallel_config("remuda"):
        yield


def test_calls_run_on_workers_in_order():
    def work(n):
        return n, os.getpid(), remuda.current_task().index

    results = joblib.Parallel()(joblib.delayed(work)(n) for n in range(300))
    assert [n for n, _, _ in results] == list(range(300))
    assert os.getpid() not in {process for _, process, _ in results}


def test_errors_reach_the_caller():
    with pytest.raises(ZeroDivisionError):
        joblib.Parallel(n_jobs=2)(joblib.delayed(divmod)(1, n) for n in (1, 0, 2))
    with pytest.raises(remuda.NotPicklable):
        joblib.Parallel(n_jobs=2)(joblib.delayed(str)(it) for it in [*range(50), threading.Lock()])


def test_an_array_that_changes_between_two_runs_is_stored_again():
    array = np.zeros(1 << 18)
    with joblib.Parallel(return_as="generator") as parallel:
        for value in (1, 2):
            array[0] = value
            assert list(parallel(joblib.delayed(np.max)(array) for _ in range(6))) == [value] * 6


def test_options_reach_the_calls(client):
    with joblib.parallel_config("remuda", client=client, env={"WORD": "sent"}):
        assert joblib.Parallel()([joblib.delayed(os.getenv)("WORD")]) == ["sent"]


def test_a_grid_search_runs_unchanged(client):
    from sklearn.datasets import load_iris
    from sklearn.model_selection import GridSearchCV
    from sklearn.svm import SVC

    def search():
        return GridSearchCV(SVC(), {"C": [0.1, 1, 10]}, cv=3).fit(*load_iris(return_X_y=True))

    before = client.map(abs, [1]).id
    with joblib.parallel_config("remuda", n_jobs=2):
        remote = search()
    assert client.job("last").id != before
    with joblib.parallel_config("sequential"):
        local = search()
    assert list(remote.cv_results_["mean_test_score"]) == list(local.cv_results_["mean_test_score"])


def test_an_array_is_released_when_its_calls_end():
    alive, counts = [], []

    def arrays():
        for n in range(24):
            array = np.full(1 << 18, n, float)
            alive.append(weakref.ref(array))
            counts.append(sum(it() is not None for it in alive))
            yield array

    results = joblib.Parallel(n_jobs=2, batch_size=1)(joblib.delayed(np.max)(it) for it in arrays())
    assert results == list(range(24))
    assert max(counts) <= 12
