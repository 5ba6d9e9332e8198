"""Shared steps for browser tests of the web UI."""

import json
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from tests.integration.federation import chromium
from tests.integration.federation.chromium import Page

PLACES = ("", "workloads", "nodes", "network", "storage", "config", "helm", "access", "custom")
IS_SHOWN = "document.querySelector('#page h1')?.innerText && document.getElementById('live')?.dataset.tone === 'good'"
CONFIRM = "document.querySelector('dialog form')"
_WORDS = Path(__file__).with_name("page_words.js")


@pytest.fixture(scope="module")
def browser(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with chromium.browser(tmp_path_factory.mktemp("browser")) as address:
        yield address


@pytest.fixture
async def page(browser: str) -> AsyncIterator[Page]:
    async with chromium.page(browser) as tab:
        await tab.size(1400, 900)
        yield tab
        assert "\n".join(tab.complaints) == ""


async def sign_in(page: Page, url: str, token: str) -> None:
    await page.open(f"{url}/ui/")
    await page.until("document.getElementById('sign-in')?.hidden === false")
    await page.run("document.getElementById('token').focus()")
    await page.type(token)
    await page.press("Enter")
    await page.until("document.getElementById('app')?.hidden === false && document.querySelector('#page .content')")


async def go(page: Page, address: str) -> None:
    await page.run(f"location.hash = {json.dumps(address)}")


async def look_at(page: Page, address: str) -> None:
    """Navigate to a page and wait until it has loaded."""
    await go(page, f"#/{address}")
    await page.until(f"location.hash === {json.dumps(f'#/{address}')} && {IS_SHOWN}")


async def text_problems(page: Page) -> list[str]:
    """Return the UI strings that are clipped or untranslated."""
    problems: list[str] = await page.run(_WORDS.read_text())
    return problems


async def press_button(page: Page, words: str) -> None:
    button = f"[...document.querySelectorAll('button')].findLast((one) => one.textContent === {json.dumps(words)})"
    await page.until(f"{button} && !{button}.disabled")
    await page.run(f"{button}.click()")


async def confirm(page: Page) -> None:
    await page.until(CONFIRM)
    await page.run(f"{CONFIRM}.requestSubmit()")


async def shows(page: Page, *words: str) -> None:
    for word in words:
        await page.until(f"document.body.innerText.includes({json.dumps(word)})")
