"""Reads and writes a file for the block writer, which checks the results.

It serves one connection at a time, and greets it first. So a request that its client has given up precedes all later
ones.
"""

import contextlib
import mmap
import os
import socket
import struct
import sys
import uuid

PATH = "/data/blocks"
REQUEST = struct.Struct(">cQQ")


def receive(connection: socket.socket, length: int) -> bytes:
    data = bytearray()
    while len(data) < length:
        part = connection.recv(length - len(data))
        if not part:
            raise ConnectionError
        data += part
    return bytes(data)


def execute(offset: int, length: int, data: bytes) -> bytes:
    if data:
        if os.pwrite(buffered, data, offset) != length:
            raise OSError("short write")
        os.fdatasync(buffered)
        return b""

    with mmap.mmap(-1, length) as aligned:
        os.preadv(direct, [aligned], offset)
        return aligned[:]


def serve(connection: socket.socket) -> None:
    connection.settimeout(2)
    connection.sendall(instance)

    while True:
        verb, offset, length = REQUEST.unpack(receive(connection, REQUEST.size))
        data = receive(connection, length) if verb == b"w" else b""
        try:
            response = b"+" + execute(offset, length, data)
        except OSError as error:
            print(verb, offset, length, error)
            response = b"-"
        connection.sendall(response)


instance = uuid.uuid4().bytes
buffered = os.open(PATH, os.O_RDWR | os.O_CREAT)
os.ftruncate(buffered, int(sys.argv[1]))
os.fsync(buffered)
os.fsync(os.open("/data", os.O_RDONLY))
direct = os.open(PATH, os.O_RDONLY | os.O_DIRECT)

listener = socket.create_server(("", 7000))
while True:
    with listener.accept()[0] as client, contextlib.suppress(OSError):
        serve(client)
