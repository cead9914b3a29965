import contextlib
import os
import signal
import socket
import subprocess
import sys

import pytest

SCRIPT = """
import remuda
client = remuda.Client()
with client.lock("a"):
    print(client.reduce(list, client.map(abs, [-1, -2])).result())
"""


@pytest.fixture
def shell(tmp_path):
    """Runs command lines next to a closed cluster, as its admin."""
    env = {name: value for name, value in os.environ.items() if name != "REMUDA_CLUSTER"}
    env |= {
        "PATH": os.path.dirname(sys.executable) + os.pathsep + env["PATH"],
        "XDG_CONFIG_HOME": str(tmp_path / "admin"),
        "XDG_RUNTIME_DIR": str(tmp_path / "run"),
        "REMUDA_WORKER_USER": str(os.getuid()),
    }
    options = {"shell": True, "cwd": tmp_path, "env": env, "text": True}

    def run(line, check=True):
        return subprocess.run(line, capture_output=True, timeout=100, check=check, **options)

    with contextlib.ExitStack() as stack:

        def serve(line):
            process = subprocess.Popen(f"exec env {line.strip()}", **options)
            stack.callback(process.wait, 60)
            stack.callback(process.send_signal, signal.SIGTERM)

        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        master = f"REMUDA_NODE_DATA=master REMUDA_NODE_LISTEN=tcp://127.0.0.1:{port} remuda"
        lines = run(f"{master} cluster init --closed").stderr.splitlines()
        serve(f"{master} serve master")
        run(next(line for line in lines if "remuda join" in line) + " --name ada")
        for tier in ("storage", "balancer", "worker"):
            serve(f"REMUDA_NODE_DATA={tier} " + run(f"remuda invite {tier}").stdout)
        yield run


def test_a_script_uses_the_key_of_its_user_until_that_is_revoked(shell, tmp_path):
    (tmp_path / "script.py").write_text(SCRIPT)
    shell("remuda invite anna | XDG_CONFIG_HOME=$PWD/anna remuda join")
    script = f"XDG_CONFIG_HOME=$PWD/anna {sys.executable} script.py"
    assert shell(script).stdout == "[1, 2]\n"
    shell("remuda revoke anna")
    refused = shell(script, check=False)
    assert refused.returncode == 1
    assert "revoked" in refused.stderr


SECRETS = """
import os, remuda

def leak():
    print("token", os.environ["TOKEN"])
    raise ValueError("bad URL ?key=" + os.environ["TOKEN"])

def outer():
    return remuda.Client().submit(abs, -3).result()

client = remuda.Client()
for value in ("first-value", "second-value"):
    client.set_secret("TOKEN", value)
    print(client.options(secrets=["TOKEN"]).submit(lambda: os.environ["TOKEN"][::-1]).result())
print(client.secrets(), client.submit(lambda: os.environ.get("TOKEN")).result())
print(client.options(secrets="TOKEN").submit(leak).exception())
client.set_secret("TOKEN", "Error")
print("key=*****" in str(client.options(secrets="TOKEN").submit(leak).exception()))
client.remove_secret("TOKEN")
client = client.options(env={"XDG_CONFIG_HOME": "/absent"})
print(client.options(access=True).submit(outer).result())
print("access=True" in str(client.submit(outer).exception()))
"""


def test_calls_get_secrets_and_with_access_submit_calls(shell, tmp_path):
    (tmp_path / "script.py").write_text(SECRETS)
    ran = shell(f"{sys.executable} script.py")
    assert ran.stdout.splitlines() == [
        "eulav-tsrif",
        "eulav-dnoces",
        "['TOKEN'] None",
        "bad URL ?key=************",
        "True",
        "3",
        "True",
    ]
    assert "token ************" in ran.stderr
    # The nodes keep renaming this file, and grep fails if a listed file is gone.
    search = "grep -rl --exclude write-count.new second-value storage balancer"
    assert shell(search, check=False).returncode == 1


def test_an_admin_destroys_no_job_by_a_shared_name(shell):
    submit = "remuda submit --wait --name fit -- true"
    shell(f"{submit} && remuda invite anna | XDG_CONFIG_HOME=$PWD/anna remuda join")
    other = shell(f"XDG_CONFIG_HOME=$PWD/anna {submit}").stdout.strip()
    for method in ("cancel", "forget"):
        code = f'import remuda; remuda.Client().job("fit").{method}()'
        refused = shell(f"{sys.executable} -c '{code}'", check=False)
        assert f"and of job {other} of anna" in refused.stderr
    shell(f"remuda status {other}")


RESUMED = """
import os, remuda
print(*remuda.Client().map(lambda _: os.urandom(8).hex(), [1], name="draw", resume=True))
"""


def test_people_with_one_login_name_resume_their_own_maps(shell, tmp_path):
    (tmp_path / "script.py").write_text(RESUMED)
    shell("remuda invite anna | XDG_CONFIG_HOME=$PWD/anna remuda join")
    lines = [
        f"XDG_CONFIG_HOME=$PWD/{home} {sys.executable} script.py" for home in ("anna", "admin")
    ]
    first = [shell(line) for line in lines]
    assert first[0].stdout != first[1].stdout
    assert "starts anew" not in first[1].stderr
    assert [shell(line).stdout for line in lines] == [run.stdout for run in first]
