"""A person at a browser, who finds things by their labels, and what the browser must never do meanwhile."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Self
from urllib.parse import urlencode

from dev_cluster import PATIENCE, Dev
from harness import programs
from harness.table import expect
from playwright.sync_api import Browser, ConsoleMessage, Locator, Request, Response, sync_playwright
from playwright.sync_api import expect as see

WIDE, NARROW = {"width": 1280, "height": 800}, {"width": 390, "height": 844}
PAGE_CHECKS = (Path(__file__).parent / "page_checks.js").read_text()
MARKUP = """a"'><b id="planted">&amp;</b><script>alert(1)</script>"""
"""Stored wherever a user can store text. If a page takes it for markup, the page has an element `planted`."""
OFFLINE = [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
]
CONTROLS = "a, button, input, select, textarea, summary, [tabindex='0']"
NOTE_FOCUS = """controls => {
    window.unreached = new Set([...document.querySelectorAll(controls)].filter(it => it.checkVisibility()));
    const note = it => getComputedStyle(it).outlineStyle !== "none" && unreached.delete(it);
    document.addEventListener("focusin", event => note(event.target));
    // Tab also stops at an element that scrolls.
    const scrolls = it => getComputedStyle(it).overflowY === "auto" && it.scrollHeight > it.clientHeight;
    return unreached.size + [...document.querySelectorAll("main div, main dl")].filter(scrolls).length;
}"""
BRIGHTNESS = """() => ["backgroundColor", "color"].map(it => +getComputedStyle(document.body)[it].match(/\\d+/g)[1])"""


@contextlib.contextmanager
def chromium() -> Iterator[Browser]:
    path = programs.apt("chromium", "chromium")
    see.set_options(timeout=PATIENCE * 1000)
    with sync_playwright() as playwright, playwright.chromium.launch(executable_path=path, args=OFFLINE) as browser:
        yield browser


class Visitor:
    """One tab, with cookies of its own. If `pictures` is a directory, it gets screenshots of each inspected page."""

    def __init__(self, browser: Browser, origin: str, pictures: Path | None, scripts: bool = True) -> None:
        self.browser, self.origin, self.pictures = browser, origin, pictures
        self.context = browser.new_context(viewport=WIDE, color_scheme="light", java_script_enabled=scripts)
        self.context.set_default_timeout(PATIENCE * 1000)
        self.page = self.context.new_page()
        self.main = self.page.locator("main")
        self.wrongs: list[str] = []
        self.loads = 0
        self.context.on("request", self.on_request)
        self.context.on("response", self.on_response)
        self.page.on("console", self.on_log)
        self.page.on("pageerror", lambda error: self.wrongs.append(f"a script failed: {error}"))
        self.page.on("dialog", lambda dialog: (self.wrongs.append("a planted script ran"), dialog.dismiss()))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        self.context.close()
        if failure is None:
            self.check_browser()

    def another(self, origin: str | None = None, scripts: bool = True) -> Visitor:
        return Visitor(self.browser, origin or self.origin, self.pictures, scripts)

    def on_request(self, request: Request) -> None:
        self.loads += request.is_navigation_request()
        if not request.url.startswith(self.origin + "/"):
            self.wrongs.append(f"a request to {request.url}")

    def on_response(self, response: Response) -> None:
        is_page = response.request.resource_type in ("document", "fetch")
        if response.status == 500 or (response.status >= 400 and not is_page):
            self.wrongs.append(f"{response.status} for {response.url}")

    def on_log(self, message: ConsoleMessage) -> None:
        # The browser also logs each refusal and each broker that is away, which the steps bring about.
        if message.type in ("error", "warning") and not message.text.startswith("Failed to load resource"):
            self.wrongs.append(f"the browser logged: {message.text}")

    def check_browser(self) -> None:
        wrongs, self.wrongs = self.wrongs, []
        if wrongs:
            raise AssertionError("; ".join(wrongs))

    def take(self, step: Callable[[Visitor, Dev], None], dev: Dev) -> None:
        step(self, dev)
        self.check_browser()

    def describe(self) -> str:
        return f"{self.page.url} shows:\n{self.page.locator('body').inner_text()[:3000]}"

    def open(self, path: str, **fields: object) -> int:
        """Go to a page as by a bookmark; its status."""
        response = self.page.goto(self.origin + path + ("?" + urlencode(fields) if fields else ""))
        assert response is not None
        return response.status

    def follow(self, *links: str) -> None:
        for link in links:
            with self.page.expect_navigation():
                self.page.get_by_role("link", name=link, exact=True).first.click()

    def unfold(self, button: str, within: Locator | None = None) -> Locator:
        """Click the button of a dialog, and return the dialog."""
        (within or self.main).get_by_role("button", name=button, exact=True).click()
        return self.main.get_by_role("dialog", name=button, exact=True)

    def fill(self, fields: dict[str, str], within: Locator | None = None) -> None:
        """Fill fields, each found by how its label begins."""
        for label, value in fields.items():
            # "Value" must not also match "Value format".
            start = re.compile("^" + re.escape(label) + "(?! format)")
            field = (within or self.main).get_by_label(start).and_(self.page.locator("[name]:visible"))
            field.select_option(value) if field.evaluate("it => it.tagName") == "SELECT" else field.fill(value)

    def press(self, button: str, fields: dict[str, str] | None = None, within: Locator | None = None) -> None:
        """Send a form, and wait for the next page."""
        self.fill(fields or {}, within)
        with self.page.expect_navigation():
            (within or self.page).get_by_role("button", name=button, exact=True).click()

    def ask(self, button: str, fields: dict[str, str] | None = None, within: Locator | None = None) -> Locator:
        """Send a destructive form, and return its confirmation: a dialog, or a page if scripts are off."""
        self.fill(fields or {}, within)
        (within or self.main).get_by_role("button", name=button, exact=True).click()
        confirmation = self.main.locator("#confirmation")
        see(confirmation).to_be_visible()
        return confirmation

    def refused(
        self, button: str, why: str, fields: dict[str, str] | None = None, within: Locator | None = None
    ) -> None:
        """Send a form that is to be refused: the page stays, and the reason appears in the form."""
        self.fill(fields or {}, within)
        loads = self.loads
        (within or self.main).get_by_role("button", name=button, exact=True).click()
        see((within or self.main).locator("form .problem")).to_contain_text(re.compile(why))
        expect("pages loaded by a refused form", self.loads - loads, 0)

    def sees(self, text: str | re.Pattern[str]) -> None:
        """Wait until the page has this text. The page is not loaded again."""
        see(self.main).to_contain_text(text, use_inner_text=True)

    def notice(self) -> str:
        return self.main.get_by_role("status").inner_text()

    def table(self, name: str) -> Locator:
        return self.main.get_by_role("region", name=name, exact=True)

    def row(self, table: str, text: str | re.Pattern[str]) -> Locator:
        return self.table(table).locator("tbody tr", has_text=text)

    def rows(self, table: str) -> list[list[str]]:
        """The text of a table's cells, all at one moment."""
        cells = "rows => rows.map(row => [...row.cells].map(cell => cell.innerText.trim()))"
        return self.table(table).locator("tbody tr").evaluate_all(cells)

    def inspect(self, name: str) -> None:
        """Check the open page for planted markup, for layout and contrast at both widths, and by keyboard."""
        page = self.page
        if (pause := page.locator("#pause")).is_visible():
            pause.click()
        page.evaluate("document.querySelectorAll('details').forEach(it => it.open = true)")
        expect(f"{name}: elements made of stored text", page.locator("#planted, main script").count(), 0)
        for size, scheme in ((NARROW, "dark"), (WIDE, "light")):
            page.set_viewport_size(size)
            page.emulate_media(color_scheme=scheme)
            expect(f"{name}: the page's width", page.evaluate("document.documentElement.scrollWidth"), size["width"])
            expect(f"{name}: the colours", self.scheme(), scheme)
            expect(f"{name}, {size['width']} px, {scheme}", page.evaluate(f"{PAGE_CHECKS} pageChecks()"), [])
        self.draw(name)
        for _ in range(page.evaluate(NOTE_FOCUS, CONTROLS) + 2):
            page.keyboard.press("Tab")
        unreached = page.evaluate("[...unreached].filter(it => it.isConnected).map(it => it.outerHTML)")
        expect(f"{name}: controls that Tab does not reach and mark", unreached, [])

    def scheme(self) -> str:
        background, text = self.page.evaluate(BRIGHTNESS)
        return "dark" if text - background > 150 else "light" if background - text > 150 else "without contrast"

    def draw(self, name: str) -> None:
        if self.pictures is None:
            return
        for width, size in (("narrow", NARROW), ("wide", WIDE)):
            for scheme in ("dark", "light"):
                self.page.set_viewport_size(size)
                self.page.emulate_media(color_scheme=scheme)
                self.page.screenshot(path=self.pictures / f"{name}-{width}-{scheme}.png", caret="initial")
