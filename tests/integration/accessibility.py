"""Accessibility checks for web pages: contrast, accessible names, structure and target size."""

from pathlib import Path

from tests.integration.federation.chromium import Page

NAMED = frozenset(
    {"button", "checkbox", "combobox", "dialog", "grid", "image", "link", "searchbox", "spinbutton", "tab", "textbox"}
)
"""Roles that require an accessible name."""
_SCRIPT = Path(__file__).with_suffix(".js")


async def accessibility_problems(page: Page) -> list[str]:
    """Return the page's accessibility problems."""
    problems: list[str] = await page.run(_SCRIPT.read_text())
    tree = await page.send("Accessibility.getFullAXTree")
    for node in tree["nodes"]:
        role = node.get("role", {}).get("value")
        if not node["ignored"] and role in NAMED and not node.get("name", {}).get("value", "").strip():
            problems.append(f"a {role} without a name")
    return problems
