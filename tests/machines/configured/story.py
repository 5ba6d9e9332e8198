"""What the tests of this folder share."""

NAME = "configured"
MASTER, WORKER = 0, 1
TEMPLATE_TEXT = "{{ 6 * 7 }} {% raw %} $HOME %h\n"
HOOKS = {
    f"{moment}_{event}": ["record.yml"] for event in ("provision", "drain", "upgrade") for moment in ("before", "after")
}
PLAYBOOK = """
- hosts: all
  gather_facts: false
  tasks:
    - name: Record the hook
      ansible.builtin.shell: echo {{ hanse_hook }} $(systemctl is-active kubelet) >> /root/hooks
"""


def hooks_run(hosts, number):
    return hosts.sh(number, "cat /root/hooks && rm /root/hooks").splitlines()
