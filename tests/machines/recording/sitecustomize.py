"""Record the arguments of each Python program for tests/machines/commands.py. Python imports this when it starts."""

import json
import os
import sys

with open(os.environ["HANSE_COMMAND_LOG"], "a") as log:
    log.write(json.dumps(sys.orig_argv) + "\n")
