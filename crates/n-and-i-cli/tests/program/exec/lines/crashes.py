"""Speaks the protocol of --socket or --json-lines, and crashes when it gains a partition that is an argument."""

import json
import os
import socket
import sys

lines, replies = sys.stdin, sys.stdout
if "N_AND_I_SOCKET" in os.environ:
    connection = socket.socket(socket.AF_UNIX)
    connection.connect(os.environ["N_AND_I_SOCKET"])
    lines, replies = connection.makefile("r"), connection.makefile("w")

for line in lines:
    event = json.loads(line)
    if event["type"] == "lost":
        print(json.dumps(event | {"type": "released"}), file=replies, flush=True)
    elif str(event["partition"]) in sys.argv[1:]:
        sys.exit("poisoned")
