"""Serves the dashboard, a live web view of the federation."""

import html
from pathlib import Path

from cluster.apiserver.web_pages.static_pages import StaticPages

_TITLE = b"Federation dashboard"


def board_pages(federation: str = "") -> StaticPages:
    """Return the static pages, with the federation's name in the title even before sign-in."""
    title = f"Federation {html.escape(federation)}".encode() if federation else _TITLE
    return StaticPages("/board", Path(__file__).parent / "static", {_TITLE: title})
