"""
Run diagnostic commands on a host and print a JSON map of title to output. Read-only; uses only the standard library.
"""

import json
import subprocess
import sys

LIMIT = 200_000
"""Maximum characters of output per command. The end is kept, because it matters most in a log."""


def command_output(argv: "list[str]") -> str:
    try:
        done = subprocess.run(argv, capture_output=True, timeout=20, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        return f"{type(error).__name__}: {error}"
    text = (done.stdout + done.stderr).decode(errors="replace")
    return text if len(text) <= LIMIT else "…" + text[-LIMIT:]


def main() -> None:
    request = json.loads(sys.argv[1])
    outputs = {title: command_output(argv) for title, argv in request["commands"].items()}
    print(json.dumps(outputs))  # noqa: T201 - the caller reads stdout


if __name__ == "__main__":
    main()
