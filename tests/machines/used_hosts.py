"""A host with a past, and workloads that are odd but ordinary. A new host with a plain Deployment hides many faults."""

import json

from tests.machines.package_archive import DEAD_REPOSITORY, ONLY_THAT_ARCHIVE, update

GREETING = "Welcome back. Mind the backups!"
HELD = "hanse-held"
"""A held package, for which the security suite has a fix."""
_UPDATERS = r"""
set -e
export DEBIAN_FRONTEND=noninteractive
apt-get update -qq
apt-get install -qq --no-install-recommends unattended-upgrades needrestart >/dev/null 2>&1
echo '$nrconf{restart} = "a";' > /etc/needrestart/conf.d/unasked.conf
echo 'APT::Periodic::Unattended-Upgrade "1";' > /etc/apt/apt.conf.d/20auto-upgrades
# The timer is on, but only a test starts its service.
mkdir -p /etc/systemd/system/apt-daily-upgrade.timer.d
printf '[Timer]\nOnCalendar=\nOnCalendar=2099-01-01\n' > /etc/systemd/system/apt-daily-upgrade.timer.d/later.conf
systemctl unmask --quiet apt-daily-upgrade.timer
systemctl enable --quiet --now apt-daily-upgrade.timer
"""
HELD_FIX = f"{update(HELD)}apt-mark hold {HELD} >/dev/null\n"
USED = f"""{_UPDATERS}{ONLY_THAT_ARCHIVE}{HELD_FIX}{DEAD_REPOSITORY}
sed -i '1i echo "{GREETING}"' /root/.bashrc
"""
"""
A script that gives a host a talkative shell, unattended-upgrades, a needrestart that restarts services unasked, a held
package and a dead repository.
"""


def without_greeting(output: str) -> str:
    return output.removeprefix(f"{GREETING}\n")


def _pod(name: str, image: str, node: str, **fields: object) -> dict[str, object]:
    on_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}
    preferred = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": on_node}]}
    spec = {"containers": [{"name": name, "image": image}], "affinity": {"nodeAffinity": preferred}, **fields}
    return {"metadata": {"labels": {"app": name}}, "spec": spec}


def tolerant_deployment(image: str, node: str) -> str:
    """Return a Deployment that tolerates every taint and prefers the node, so that a drain brings its Pod back."""
    template = _pod("tolerant", image, node, tolerations=[{"operator": "Exists"}], terminationGracePeriodSeconds=2)
    spec = {"selector": {"matchLabels": {"app": "tolerant"}}, "template": template}
    return json.dumps({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "tolerant"}, "spec": spec})


def job(name: str, image: str, node: str, script: str) -> str:
    """Return a Job on the node, which fails for good if it is evicted."""
    containers = [{"name": name, "image": image, "command": ["sh", "-c", script]}]
    fields = {"containers": containers, "nodeName": node, "restartPolicy": "Never", "terminationGracePeriodSeconds": 2}
    spec = {"backoffLimit": 0, "template": _pod(name, image, node, **fields)}
    return json.dumps({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec})
