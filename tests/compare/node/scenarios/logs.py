"""Container logs and their options."""

from tests.compare.node.scenarios.building import FINISHED, scenario, shell

OPTIONS = {
    "all": {},
    "timestamps": {"timestamps": "true"},
    "follow": {"follow": "true"},
    "no lines": {"tailLines": 0},
    "two lines": {"tailLines": 2},
    "two lines with timestamps": {"tailLines": 2, "timestamps": "true", "follow": "true"},
    "more lines than exist": {"tailLines": 1000},
    "seven bytes": {"limitBytes": 7},
    "bytes of the tail": {"tailLines": 2, "limitBytes": 3},
    "since the past": {"sinceTime": "2000-01-01T00:00:00Z"},
    "since the future": {"sinceTime": "2200-01-01T00:00:00+02:00"},
    "last hour": {"sinceSeconds": 3600},
    "previous": {"previous": "true"},
}
OUTPUTS = {
    "lines": ("seq 100", {}),
    "nothing": ("true", {}),
    "standard-error": ("seq 3 >&2", {}),
    "empty-lines": (r"printf '\n\n a \n\n'", {}),
    "no-final-newline": (r"printf 'one\ntwo'", {}),
    "long-line": ("echo before; seq 10000 | tr -d '\\n'; echo; echo after", {}),
    "line-of-one-entry": ("head -c 16384 /dev/zero | tr '\\0' a; echo; echo after", {}),
    "control-characters": (r"printf 'a\rb\r\n\033[1m\377\000c\n'", {}),
    "terminal": ("seq 3; sleep 1", {"tty": True, "stdin": True}),
    "open-input": ("read -t 1; echo $?; test -p /dev/stdin && echo pipe", {"stdin": True, "stdinOnce": True}),
}


def scenarios():
    reads = [{"logs": options, "as": name} for name, options in OPTIONS.items()]
    for name, (script, fields) in OUTPUTS.items():
        steps = [{"until": {"status": FINISHED}}, *reads]
        yield scenario(f"logs/{name}", [shell(script, **fields)], steps, restartPolicy="Never", hostNetwork=True)
    steps = [{"logs": {"until": "one\n*"}, "as": "start"}, {"touch": "go"}, {"logs": {"follow": "true"}}]
    main = shell("echo one; until test -e /shared/go; do sleep 0.2; done; sleep 1; echo two")
    yield scenario("logs/follow-until-exit", [main], steps, restartPolicy="Never")
