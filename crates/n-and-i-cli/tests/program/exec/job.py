"""A program for every mode of `exec`. It prints its PID once it has work.

Its argument says how it behaves:

- a number: releases lost partitions, and finishes this many seconds after SIGTERM
- `hangs`: releases nothing, and accepts SIGTERM but never finishes
- `ignores`: releases nothing, and ignores SIGTERM
- `crashes`: exits with code 7
"""

import os
import signal
import socket
import sys
import time

manner = sys.argv[1]
if manner == "ignores":
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
else:
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])

# In a mode without JSON lines, standard input is empty.
events = sys.stdin
replies = sys.stdout
if "N_AND_I_SOCKET" in os.environ:
    connection = socket.socket(socket.AF_UNIX)
    connection.connect(os.environ["N_AND_I_SOCKET"])
    events = connection.makefile("r")
    replies = connection.makefile("w")

events.readline()
print("pids", os.getpid(), flush=True)
if manner == "crashes":
    sys.exit(7)
if manner in ("hangs", "ignores"):
    time.sleep(600)

for event in events:
    if "lost" in event:
        print(event.replace("lost", "released"), end="", file=replies, flush=True)
signal.sigwait([signal.SIGTERM])
time.sleep(float(manner))
print("finished", flush=True)
