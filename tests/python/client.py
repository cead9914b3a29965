"""Submits a job and fetches a file using only pyzmq and `struct`, following docs/reference/protocol.md.

Usage: client.py MASTER STORAGE JOB_UUID TASKS DESCRIPTION FILE_UUID
UUIDs and the description are hexadecimal digits. Prints "accepted", then the file's bytes.
For a closed cluster, the addresses end in `#KEY`, and SECRET_KEY has the `key` of a cluster file.
"""

import os
import struct
import sys

import zmq
from zmq.utils import z85

HEADER = "<BQQQ"
ENVELOPE = "QQQQ"
NODE = (0xD, 1)

FILE_REQUEST, FILE_RESPONSE = 0x03, 0x04
HELLO, HELLO_REPLY, ERROR_REPLY = 0x08, 0x09, 0x0A
JOB_SUBMIT, JOB_ACCEPTED = 0x10, 0x11


def halves(uuid):
    """Returns the upper and the lower half of a UUID."""
    number = int(uuid, 16)
    return number >> 64, number & (2**64 - 1)


def record(kind, layout, values, body=b"", request=0, sequence=0):
    """Encodes a record: header, envelope, fields, body."""
    layout = HEADER + ENVELOPE + layout
    length = struct.calcsize(layout)
    envelope = (len(body), request, 1, sequence)
    return struct.pack(layout, kind, *NODE, length, *envelope, *values) + body


def dial(context, address):
    """Connects a socket with a receive timeout."""
    socket = context.socket(zmq.DEALER)
    socket.setsockopt(zmq.RCVTIMEO, 20_000)
    socket.setsockopt(zmq.LINGER, 0)
    address, _, server_key = address.partition("#")
    if server_key:
        secret = z85.encode(bytes.fromhex(os.environ["SECRET_KEY"]))
        socket.curve_secretkey, socket.curve_publickey = secret, zmq.curve_public(secret)
        socket.curve_serverkey = bytes.fromhex(server_key)
    socket.connect(address)
    return socket


def wait_for(socket, kind):
    """Returns the next frame that begins with a record of this kind."""
    while True:
        frame = socket.recv()
        if frame[0] == kind:
            return frame
        assert frame[0] != ERROR_REPLY, f"refused: {frame!r}"


def main(master, storage, job, tasks, description, file):
    context = zmq.Context()
    to_master = dial(context, master)
    to_master.send(record(HELLO, "IBQQQQQ", (1, 0, 0, 0, 0, 0, 0), sequence=1))
    welcome = wait_for(to_master, HELLO_REPLY)
    at = struct.calcsize(HEADER + ENVELOPE + "IBQQQ")
    (applied_index,) = struct.unpack_from("<Q", welcome, at)

    description = bytes.fromhex(description)
    values = (*halves(job), applied_index, 0, int(tasks), 1, 0, 0, len(description))
    submit = record(JOB_SUBMIT, "QQQQQBQQQ", values, description, request=1, sequence=2)
    to_master.send(submit)
    accepted = wait_for(to_master, JOB_ACCEPTED)
    answered = struct.unpack_from("<QQ", accepted, struct.calcsize(HEADER + ENVELOPE))
    assert answered == halves(job), "the answer is of another job"
    sys.stdout.buffer.write(b"accepted\n")

    # The given form needs no envelope and no hello.
    to_storage = dial(context, storage)
    layout = HEADER + "QQ"
    length = struct.calcsize(layout)
    to_storage.send(struct.pack(layout, FILE_REQUEST, *NODE, length, *halves(file)))
    response = wait_for(to_storage, FILE_RESPONSE)
    (_, _, _, head, _, _, file_length) = struct.unpack_from("<BQQQQQQ", response)
    assert head + file_length == len(response), "the file is cut short"
    sys.stdout.buffer.write(response[head:])
    context.destroy(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
