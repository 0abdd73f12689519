"""An append-only file of JSON records, each on one line with a checksum."""

import contextlib
import json
import os
import zlib

from rpc import log


@contextlib.contextmanager
def exit_on_disk_error():
    """Ends the node after a failed write or sync, because it no longer knows what its disk contains."""
    try:
        yield
    except OSError as error:
        log(f"disk error: {error}")
        os._exit(1)


def sync(path):
    """Makes a file or directory durable."""
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


def replace(path, content):
    """Replaces the contents of a file atomically and durably."""
    with exit_on_disk_error():
        draft = path.with_suffix(".new")
        draft.write_bytes(content)
        sync(draft)
        draft.rename(path)
        sync(path.parent)


def frame(payload):
    return b"%08x %s\n" % (zlib.crc32(payload), payload)


class Journal:
    def __init__(self, path, replay, fsync=True):
        """Opens the file, and calls `replay(*record)` for each record up to the first incomplete one."""
        self.fsync = fsync
        with exit_on_disk_error():
            intact = []
            for line in path.read_bytes().splitlines(keepends=True) if path.exists() else []:
                if line != frame(line[9:-1]):
                    break
                intact.append(line)
                replay(*json.loads(line[9:]))
            # After a failed sync, records may be only in the page cache. Writing them again makes them durable.
            replace(path, b"".join(intact))
            self.file = path.open("ab")

    def append(self, *record):
        with exit_on_disk_error():
            self.file.write(frame(json.dumps(record).encode()))
            self.file.flush()
            if self.fsync:
                os.fsync(self.file.fileno())
