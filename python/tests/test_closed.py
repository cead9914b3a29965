import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile

import pytest
from browsing import browser_page, expect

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

        # On Unix sockets, a worker that runs all tasks as one user serves everybody.
        sockets = stack.enter_context(tempfile.TemporaryDirectory())
        master = f"REMUDA_NODE_DATA=master REMUDA_NODE_LISTEN=ipc://{sockets}/master remuda"
        lines = run(f"{master} cluster init --closed").stderr.splitlines()
        serve(f"{master} serve master")
        run(next(line for line in lines if "remuda join" in line) + " --name ada")
        for tier in ("storage", "balancer", "worker"):
            place = f"REMUDA_NODE_DATA={tier} REMUDA_NODE_LISTEN=ipc://{sockets}/{tier} "
            serve(place + run(f"remuda invite {tier}").stdout)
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


def test_a_name_means_the_own_job_also_for_an_admin(shell):
    submit = "remuda submit --wait --name fit -- true"
    own = shell(submit).stdout.strip()
    shell("remuda invite anna | XDG_CONFIG_HOME=$PWD/anna remuda join")
    other = shell(f"XDG_CONFIG_HOME=$PWD/anna {submit}").stdout.strip()
    shell(f"""{sys.executable} -c 'import remuda; remuda.Client().job("fit").forget()'""")
    assert [shell(f"remuda status {job}", check=False).returncode for job in (own, other)] == [1, 0]


OF_ANNA = """
import remuda
client = remuda.Client()
client.upload("anna.py", "kept")
client.upload("anna.py", "open", shared=True)
job = client.map(str.upper, ["mark"])
list(job)
print(job.id)
"""

# The masters do not see the jobs whose results are the arguments of a call.
SWAPS_ITS_SOURCE = """
import sys, remuda
from remuda._sending import _stages
client = remuda.Client()
print(*sorted(name for name, _ in client._connection().files.names()))
own = client.map(str, ["own"])
list(own)
_stages.pieces_of = lambda parts: [(0, 1, sys.argv[1], 0)]
print(*client.map(str, own))
"""


def test_a_call_gets_no_result_of_another_person_from_its_worker(shell, tmp_path):
    (tmp_path / "anna.py").write_text(OF_ANNA)
    (tmp_path / "swap.py").write_text(SWAPS_ITS_SOURCE)
    for name in ("anna", "bob"):
        shell(f"remuda invite {name} | XDG_CONFIG_HOME=$PWD/{name} remuda join")
    job = shell(f"XDG_CONFIG_HOME=$PWD/anna {sys.executable} anna.py").stdout.strip()
    swap = f"{sys.executable} swap.py {job}"
    assert shell(f"XDG_CONFIG_HOME=$PWD/anna {swap}").stdout == "kept open\nMARK\n"
    refused = shell(f"XDG_CONFIG_HOME=$PWD/bob {swap}", check=False)
    assert (refused.returncode, refused.stdout) == (1, "open\n")
    assert "private" in refused.stderr


def test_the_dashboard_shows_the_job_of_another_person_as_counts(shell, tmp_path):
    for name in ("anna", "bob"):
        shell(f"remuda invite {name} | XDG_CONFIG_HOME=$PWD/{name} remuda join")
    submit = "remuda submit --wait --name MARK --array 1-3 -- sh -c 'echo MARK; exit $REMUDA_TASK'"
    job = shell(f"XDG_CONFIG_HOME=$PWD/anna {submit}", check=False).stdout.strip()
    for name, words in [("anna", "echo MARK"), ("bob", "private to anna")]:
        env = os.environ | {"XDG_CONFIG_HOME": str(tmp_path / name), "REMUDA_CLUSTER": "default"}
        command = [
            shutil.which("remuda", path=os.path.dirname(sys.executable)),
            "dashboard",
            "--port",
            "0",
        ]
        with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, text=True) as server:
            try:
                with browser_page() as page:
                    page.goto(server.stdout.readline().strip())
                    page.locator(f'a[href="#/jobs/{job}"]').first.click()
                    expect(page.get_by_text(words).first).to_be_visible()
                    expect(page.get_by_text("2 of 3 tasks failed.")).to_be_visible()
                    expect(page.locator(".squares a.failed")).to_have_count(2)
                    expect(page.get_by_role("alert")).to_have_count(0)
                    assert ("MARK" in page.content()) == (name == "anna")
            finally:
                server.terminate()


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
