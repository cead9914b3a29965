import os
import signal
import time

import pytest

import remuda


def test_calls_under_a_lock_run_one_at_a_time(client, tmp_path):
    count = tmp_path / "count"
    count.write_text("0")

    def add(_):
        with remuda.Client().lock("count") as lock:
            before = int(count.read_text())
            time.sleep(0.05)
            count.write_text(str(before + 1))
            return before, lock.token

    numbers, tokens = zip(*sorted(client.map(add, range(8))))
    assert numbers == tuple(range(8))
    assert list(tokens) == sorted(set(tokens))


def test_a_block_that_ends_in_any_way_frees_the_lock(client):
    with client.lock("a", shared=True) as outer, client.lock("a", shared=True, timeout=0):
        with pytest.raises(TimeoutError, match="another client"), client.lock("a", timeout=0.1):
            pass
        with pytest.raises(RuntimeError, match="in use"), outer:
            pass
    with pytest.raises(RuntimeError, match="only inside"):
        _ = outer.token
    with pytest.raises(KeyError), client.lock("a", timeout=0):
        raise KeyError
    with client.lock("a", timeout=0) as lock:
        assert lock.token > 0
    with pytest.raises(ValueError, match="255 bytes"), client.lock("x" * 256):
        pass


def test_a_forked_child_leaves_the_lock_with_its_parent(scripts):
    script = """
        with client.lock("forks") as lock:
            if not os.fork():
                sys.exit()
            os.wait()
            try:
                with client.lock("forks", timeout=0):
                    pass
            except TimeoutError:
                print("held", lock.token > 0)
    """
    assert scripts.run(script) == "held True"


def test_a_frozen_holder_loses_the_lock_and_learns_it(scripts, client):
    holder = scripts.start("""
        with client.lock("frozen") as lock:
            print(lock.token, flush=True)
            import signal; os.kill(os.getpid(), signal.SIGSTOP)
    """)
    token = int(holder.stdout.readline())
    with client.lock("frozen", timeout=60) as lock:
        assert lock.token > token
        os.kill(holder.pid, signal.SIGCONT)
        assert "LockLost" in holder.communicate(timeout=60)[1]
