"""Prints what a program can expect of Linux. A test runs it natively and as a stepped node, and compares the output."""
import ctypes, os, select, subprocess, threading, time

def probe(name, holds): print(name, holds, flush=True)
def lasts(wait, seconds):
    began = time.monotonic_ns(); wait(seconds)
    return time.monotonic_ns() - began >= round(seconds * 1e9)
def poll_clock(seconds):
    end = time.monotonic_ns() + round(seconds * 1e9)
    while time.monotonic_ns() < end: pass
def microseconds():
    value = (ctypes.c_long * 2)(); ctypes.CDLL(None).gettimeofday(value, None)
    return tuple(value)

time.sleep(0.001)  # Only the first 500 readings of a tick add a whole microsecond, and the imports have used them.
for name, read in [("monotonic", time.monotonic_ns), ("realtime", time.time_ns), ("gettimeofday", microseconds)]:
    before = read(); sum(range(1000))
    probe(f"{name} advances", read() > before)
readings = [time.monotonic_ns() for _ in range(100_000)]
probe("monotonic never goes back", readings == sorted(readings))

waits = {"sleep": time.sleep, "select": lambda seconds: select.select([], [], [], seconds), "epoll": select.epoll().poll,
         "futex": threading.Event().wait, "busy wait": poll_clock}
for name, wait in waits.items():
    probe(f"{name} does not end early", all(lasts(wait, seconds) for seconds in (0.0001, 0.001, 0.003)))

began = time.time()
with open("file", "w") as file:
    stamps = {"fstat": os.fstat(file.fileno()).st_mtime, "stat": os.stat("file").st_mtime, "ctime": os.lstat("file").st_ctime}
stamps["statx"] = int(subprocess.check_output(["stat", "-c", "%Y", "file"]))
for name, stamp in stamps.items():
    probe(f"{name} shows the own clock", began - 2 < stamp <= time.time())
time.sleep(0.05)
probe("the time of a file stays", os.stat("file").st_mtime == stamps["stat"])
os.utime("file", (4e9, 4e9))
probe("a time that was set stays", os.stat("file").st_mtime == 4e9)
