"""Ansible's sudo plugin, extended for sudo-rs, which prints the requested prompt as `[sudo: PROMPT] Password:`."""

from ansible.plugins.become import sudo

DOCUMENTATION = sudo.DOCUMENTATION  # Ansible reads the plugin's options from it


class BecomeModule(sudo.BecomeModule):  # type: ignore[misc]
    def check_password_prompt(self, b_output: bytes) -> bool:
        is_wrapped = bool(self.prompt) and f"[sudo: {self.prompt}".encode() in b_output
        return is_wrapped or bool(super().check_password_prompt(b_output))
