"""Retakes `docs/dashboard.png`, with the sample data of `sample_kubectl.py` instead of a cluster.

It needs `kubectl-mycelium` and `chromium` in PATH, and the packages in `requirements.txt`.
"""

import base64
import shutil
import sys
from pathlib import Path

from browser import dashboard
from playwright.sync_api import Page, expect, sync_playwright

HERE = Path(__file__).resolve().parent
PICTURE = HERE.parents[4] / "docs/dashboard.png"
WIDTH = 1280


def image(page: Page, last: str) -> str:
    """An `<img>` of the page, down to the element that `last` selects."""
    bottom = page.locator(last).evaluate("element => element.getBoundingClientRect().bottom")
    png = page.screenshot(clip={"x": 0, "y": 0, "width": WIDTH, "height": int(bottom) + 15})
    return f'<img src="data:image/png;base64,{base64.b64encode(png).decode()}">'


def main() -> None:
    """Put the list of validators above the page of one validator."""
    chromium = shutil.which("chromium") or sys.exit("`chromium` is not in PATH: apt-get install chromium")
    expect.set_options(timeout=60_000)
    with dashboard("--no-browser", KUBECTL_PATH=str(HERE / "sample_kubectl.py")) as address, sync_playwright() as play:
        browser = play.chromium.launch(executable_path=chromium, args=["--disable-gpu", "--disable-quic"])
        page = browser.new_page(viewport={"width": WIDTH, "height": 900})
        page.goto(address)
        fleet = image(page, ".fleet .card")
        page.get_by_role("link", name="sn13-owner-hot").click()
        expect(page.locator("#log pre")).to_contain_text("scored")
        validator = image(page, "#week")

        both = browser.new_page(viewport={"width": WIDTH, "height": 1})
        both.set_content(f'<body style="margin: 0; display: grid; gap: 6px; background: #999">{fleet}{validator}')
        both.screenshot(path=PICTURE, full_page=True)
        browser.close()


if __name__ == "__main__":
    main()
