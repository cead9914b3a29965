"""A person uses `remuda top` in a real terminal."""

import fcntl
import os
import pty
import select
import struct
import subprocess
import sys
import termios

import pytest

import remuda

PROGRAM = os.path.join(os.path.dirname(sys.executable), "remuda")


@pytest.fixture(scope="module")
def option():
    with remuda.LocalCluster(slots=1) as cluster:
        option = f"--cluster={cluster.address}"
        for name, code in [("bad", "echo 'no\033[2Jway' >&2; exit 3"), ("good", "true")]:
            submit = [PROGRAM, "submit", option, "--wait", "--name", name, "--", "sh", "-c", code]
            subprocess.run(submit, capture_output=True, timeout=60)
        yield option


def test_top_prints_once_into_a_pipe(option):
    lines = subprocess.check_output([PROGRAM, "top", option], text=True, timeout=60).splitlines()
    assert [it.split()[:2] for it in lines[-2:]] == [["good", "done"], ["bad", "failed"]]


@pytest.mark.parametrize("ending", ["q", "signal"])
def test_top_opens_a_report_and_restores_the_terminal(option, until, ending):
    outside, inside = pty.openpty()
    fcntl.ioctl(inside, termios.TIOCSWINSZ, struct.pack("4H", 24, 80, 0, 0))
    before, screen = termios.tcgetattr(inside), bytearray()

    def shows(text):
        while select.select([outside], [], [], 0)[0]:
            screen.extend(os.read(outside, 65_536))
        return text in screen

    terminal = {"stdin": inside, "stdout": inside, "start_new_session": True}
    with subprocess.Popen([PROGRAM, "top", option], **terminal) as top:
        try:
            until(lambda: shows(b"PROGRESS"))
            os.write(outside, b"\033[B\r")
            until(lambda: shows(b"noway"))
            os.write(outside, b"q") if ending == "q" else top.terminate()
            until(lambda: shows(b"\033[?1049l"))
            assert top.wait(60) == 0 and termios.tcgetattr(inside) == before
        finally:
            top.kill()
            os.close(outside)
            os.close(inside)


def test_top_ends_when_its_terminal_is_closed(option, until):
    outside, inside = pty.openpty()
    fcntl.ioctl(inside, termios.TIOCSWINSZ, struct.pack("4H", 24, 80, 0, 0))
    terminal = {"stdin": inside, "stdout": inside, "start_new_session": True}
    with subprocess.Popen([PROGRAM, "top", option], **terminal) as top:
        try:
            until(lambda: select.select([outside], [], [], 0)[0])
            os.close(outside)
            top.wait(60)
        finally:
            top.kill()
            os.close(inside)
