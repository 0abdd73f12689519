#!/usr/bin/env python3
"""Drives the pages of runs and of series in headless Chromium, as a user does, and fails if one does not work.

    report.py [--screenshots DIR] [--load-ms-max 1000] RUN/report.html… SERIES/index.html…

It needs Python 3.15 and `chromium`, nothing else: it speaks the DevTools protocol over a pipe. A report of hostile strings
must pass the same checks as any other, because these assert that the text of a run is never markup.
"""

import argparse
import base64
import json
import os
import pathlib
import shlex
import shutil
import subprocess
import sys
import tempfile
import time

TIMEOUT_S = 60
KEYS = {"Tab": 9, "Enter": 13, "Escape": 27, "ArrowRight": 39, "ArrowDown": 40}
# The elements that the summary consists of. Any other one came from the text of a run.
SUMMARY_TAGS = (
    "header section h1 h2 h3 p span a dl dt dd code button div pre details summary "
    "table caption thead tbody tr th td article ol ul li i time strong em"
).split()


class Browser:
    """One Chromium with one page."""

    def __init__(self, profile):
        program = next(
            filter(None, map(shutil.which, ["chromium", "chromium-browser", "google-chrome"])), None
        )
        if not program:
            sys.exit("error: found no chromium\n  help: apt-get install chromium")
        options = [
            "--headless=new",
            "--remote-debugging-pipe",
            "--disable-gpu",
            "--hide-scrollbars",
            "--no-first-run",
            f"--user-data-dir={profile}",
        ]
        if os.geteuid() == 0:
            options.append("--no-sandbox")  # Chromium refuses to start as root with it
        # Chromium reads commands from descriptor 3 and writes answers to 4, separated by NUL.
        self.process = subprocess.Popen(
            [
                "sh",
                "-c",
                'exec "$0" "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1',
                program,
                *options,
                "about:blank",
            ],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        self.buffer, self.last_id, self.session, self.errors = b"", 0, None, []
        target = next(t for t in self.call("Target.getTargets")["targetInfos"] if t["type"] == "page")
        self.session = self.call("Target.attachToTarget", targetId=target["targetId"], flatten=True)[
            "sessionId"
        ]
        for domain in ["Page", "Runtime", "Log"]:
            self.call(f"{domain}.enable")

    def call(self, method, **params):
        self.last_id += 1
        message = {"id": self.last_id, "method": method, "params": params}
        if self.session:
            message["sessionId"] = self.session
        self.process.stdin.write(json.dumps(message).encode() + b"\0")
        self.process.stdin.flush()
        while True:
            answer = self.receive()
            if answer.get("id") == self.last_id:
                if "error" in answer:
                    raise RuntimeError(f"{method}: {answer['error']['message']}")
                return answer["result"]

    def receive(self):
        while b"\0" not in self.buffer:
            part = os.read(self.process.stdout.fileno(), 1 << 20)
            if not part:
                raise RuntimeError("chromium ended")
            self.buffer += part
        message, self.buffer = self.buffer.split(b"\0", 1)
        message = json.loads(message)
        self.note_error(message.get("method"), message.get("params", {}))
        return message

    def note_error(self, method, params):
        if method == "Runtime.exceptionThrown":
            details = params["exceptionDetails"]
            self.errors.append(details.get("exception", {}).get("description", details["text"]))
        elif method == "Log.entryAdded" and params["entry"]["level"] == "error":
            self.errors.append(params["entry"]["text"])
        elif method == "Runtime.consoleAPICalled" and params["type"] == "error":
            self.errors.append(str(params["args"]))

    def evaluate(self, expression):
        result = self.call("Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True)
        if "exceptionDetails" in result:
            raise RuntimeError(f"{expression}: {result['exceptionDetails']}")
        return result["result"].get("value")

    def wait(self, condition):
        """Waits until the condition holds. Returns whether it did."""
        end = time.monotonic() + TIMEOUT_S
        while time.monotonic() < end:
            if self.evaluate(condition):
                return True
            time.sleep(0.05)
        return False

    def open(self, path, width=1366, height=768, scheme="light", fragment=""):
        self.call(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=1 if width > 600 else 2,
            mobile=width < 600,
        )
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])
        self.call("Page.navigate", url="about:blank")  # else a new fragment would not load the page again
        self.wait("location.href === 'about:blank'")
        self.call("Page.navigate", url=path.resolve().as_uri() + fragment)
        self.wait(
            "location.protocol === 'file:' && document.readyState === 'complete'"
            " && performance.getEntriesByType('paint').length > 0"
        )
        self.settle()

    def settle(self):
        """Waits until the page has painted, and has written its address."""
        self.evaluate("new Promise(done => setTimeout(() => requestAnimationFrame(() => done()), 300))")

    def press(self, key):
        text = {"text": "\r"} if key == "Enter" else {"text": key} if len(key) == 1 else {}
        code = KEYS.get(key, ord(key[0]))
        self.call("Input.dispatchKeyEvent", type="keyDown", key=key, windowsVirtualKeyCode=code, **text)
        self.call("Input.dispatchKeyEvent", type="keyUp", key=key, windowsVirtualKeyCode=code)

    def screenshot(self, path):
        path.write_bytes(base64.b64decode(self.call("Page.captureScreenshot")["data"]))

    def close(self):
        try:
            self.session = None
            self.call("Browser.close")
        except (RuntimeError, OSError):
            pass
        try:
            self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.process.kill()


def check(browser, path, load_ms_max):
    """Yields (what was checked, whether it holds, what was seen)."""
    browser.errors.clear()
    browser.open(path)
    paint_ms = browser.evaluate("performance.getEntriesByType('paint').at(-1).startTime")
    yield "first paint", paint_ms <= load_ms_max, f"{paint_ms:.0f} ms, allowed {load_ms_max} ms"

    foreign = browser.evaluate(
        f"""[...document.querySelectorAll('body > :not(figure, noscript, #timeline, #steps) *, #details *')]
        .map(e => e.localName).filter(name => !{json.dumps(SUMMARY_TAGS)}.includes(name))"""
    )
    has_timeline = browser.evaluate("Boolean(document.getElementById('timeline'))")
    scripts = browser.evaluate("document.scripts.length")
    is_plain = not foreign and scripts == 1 + has_timeline
    yield "text is not markup", is_plain, f"{scripts} scripts, foreign elements: {foreign[:5]}"
    overflow = browser.evaluate("document.documentElement.scrollWidth - innerWidth")
    yield "no sideways scrolling", overflow <= 0, f"{overflow} px too wide"
    links = browser.evaluate("[...document.links].map(a => a.getAttribute('href')).filter(link => link[0] != '#')")
    dead = [link for link in links if not (path.parent / link).is_file()]
    yield "links lead to files", not dead, dead or len(links)

    is_run = browser.evaluate("Boolean(document.getElementById('summary'))")
    yield from check_run(browser, links) if is_run else check_series(browser, has_timeline)
    if browser.evaluate("Boolean(document.getElementById('record'))"):
        command = browser.evaluate("document.querySelector('#record code').textContent")
        yield "commands name the record where it is now", shlex.split(command)[2] in str(path.resolve()), command
    if has_timeline:
        yield from check_links(browser)
        yield from check_keyboard(browser)
        yield from check_search(browser)
    for scheme in ["light", "dark"]:
        browser.open(path, scheme=scheme)
        yield from check_colours(browser, scheme, has_timeline)

    browser.open(path, width=360, height=740)
    overflow = browser.evaluate("document.documentElement.scrollWidth - 360")
    yield "fits a phone", overflow <= 0, f"{overflow} px too wide"
    yield check_console(browser)


def check_console(browser):
    errors = sorted({error[:300] for error in browser.errors})
    return "no console errors", not errors, f"{len(errors)} {errors[:3]}" if errors else "none"


def bottom(browser, selector):
    return browser.evaluate(f"Math.round(document.querySelector({selector!r}).getBoundingClientRect().bottom)")


def tab_to(browser, selector):
    """Presses Tab until such an element has the focus. Returns whether it got it."""
    for _ in range(300):
        browser.press("Tab")
        if browser.evaluate(f"document.activeElement.matches({selector!r})"):
            return True
    return False


def check_run(browser, links):
    # The first group has the marks. Overlapping faults make a node taller, so its usual height counts.
    node_height = 50
    end = browser.evaluate("$('rows').getBoundingClientRect().top + groups[0].bottom") + 5 * node_height
    yield "the first screen has the story, and room for five nodes", end <= 768, f"they end at {end:.0f} px"
    start, end, last = browser.evaluate("[view.from, view.until, runEnd]")
    yield "opens within the run", 0 <= start < min(end, last), f"{start:.0f} to {end:.0f} of {last:.0f} ms"
    if browser.evaluate("Boolean(selected)"):
        yield "opens at the failure", browser.evaluate("isVisible(selected)"), browser.evaluate("selected.title")
        # The cause can follow the first mark, which may be the last progress of a node.
        end = browser.evaluate("Math.max(selected.from, ...main.marks.map(mark => mark.from))")
        before = browser.evaluate(
            f"main.faults.filter(f => f.outcome == 'took effect' && f.from < {end}).map(isVisible)"
        )
        yield "and at the fault before it", not before or any(before), f"{sum(before)} of {len(before)} faults"
    shown = browser.evaluate("[...document.querySelectorAll('#findings tr.valid')].filter(e => e.checkVisibility()).length")
    yield "checks that passed are folded", not shown, f"{shown} are shown"
    if any(link.endswith("stderr.log") for link in links):
        excerpts = browser.evaluate("document.querySelectorAll('#nodes pre').length")
        yield "has log lines", excerpts > 0, f"{excerpts} excerpts"
    folded = browser.evaluate("$('rows').height")
    tab_to(browser, "#tracks button:last-child")
    browser.press("Enter")
    browser.settle()
    unfolded = browser.evaluate("$('rows').height")
    yield "the keyboard unfolds tracks", unfolded > folded, f"{folded} px, then {unfolded} px"


def check_series(browser, has_timeline):
    if browser.evaluate("Boolean(document.querySelector('header + article'))"):
        end = bottom(browser, "header + article .commands")
        yield "a failure and its commands are on the first screen", end <= 768, f"they end at {end} px"
        tab_to(browser, ".commands button")
        browser.press("Enter")
        is_copied = browser.wait("document.activeElement.textContent != 'Copy'")
        yield "the keyboard copies a command", is_copied, browser.evaluate("document.activeElement.textContent")
    elif not has_timeline or browser.evaluate("runs.length == 2"):
        end = bottom(browser, "#rows" if has_timeline else "#facts")
        yield "the result is on the first screen", end <= 768, f"it ends at {end} px"
    opened = "document.querySelectorAll('details[open]').length"
    before = browser.evaluate(opened)
    tab_to(browser, ".folded summary")
    browser.press("Enter")
    after = browser.evaluate(opened)
    yield "details are folded, and the keyboard opens them", (before, after) == (0, 1), f"{before}, then {after}"


def check_colours(browser, scheme, has_timeline):
    page, ink = browser.evaluate(
        "['backgroundColor', 'color'].map(name => Number(getComputedStyle(document.body)[name].match(/\\d+/)))"
    )
    yield f"is {scheme}", (page - ink if scheme == "light" else ink - page) > 150, f"{ink} on {page} of 255"
    if has_timeline:
        red = browser.evaluate(
            """$('rows').getContext('2d').getImageData(0, 0, $('rows').width, $('rows').height).data
            .filter((red, i, all) => i % 4 == 0 && red > 180 && all[i + 1] < 100 && all[i + 2] < 100 && all[i + 3] > 99).length"""
        )
        is_violated = browser.evaluate("main.marks.some(mark => mark.tint == 'violation')")
        yield "red means a violation", bool(red) == is_violated, f"{red} red pixels"


def check_links(browser):
    selected = "document.getElementById('selected').textContent"
    link = browser.evaluate(
        "(document.querySelector('#summary a') ?? document.querySelector('#faults a, #findings a'))?.getAttribute('href')"
    )
    if not link:
        return
    browser.evaluate(f"document.querySelector('a[href=\"{link}\"]').click()")
    browser.settle()
    address, event = browser.evaluate("location.hash"), browser.evaluate(selected)
    is_open = address.startswith("#t=") and address.endswith(link[1:])
    yield "link from the cause to the event", is_open, f"{link} led to {address}, {event[:80]!r}"

    browser.evaluate("location.reload()")
    time.sleep(0.2)
    browser.wait("document.readyState === 'complete' && !document.getElementById('timeline')?.hidden")
    browser.settle()
    again = browser.evaluate("location.hash")
    is_same = again == address and browser.evaluate(selected) == event
    yield "the address opens the same view", is_same, again


def check_keyboard(browser):
    yield "Tab reaches the timeline", tab_to(browser, "#rows"), browser.evaluate("document.activeElement.id")

    selected, length = "document.getElementById('selected').textContent", "view.until - view.from"
    browser.press("0")
    whole = browser.evaluate(length)
    browser.press("+")
    browser.press("+")
    zoomed = browser.evaluate(length)
    yield "zoom", abs(zoomed * 4 - whole) < whole / 100, f"{whole:.1f} ms, then {zoomed:.1f} ms"
    left, top = browser.evaluate(
        "(({left, top}) => [left + 200, Math.max(top, 40) + 30])(document.getElementById('rows').getBoundingClientRect())"
    )
    wheel = {"type": "mouseWheel", "deltaX": 0, "deltaY": -200, "modifiers": 2}  # 2: Ctrl
    browser.call("Input.dispatchMouseEvent", x=left, y=top, **wheel)
    browser.settle()
    wheeled = browser.evaluate(length)
    yield "zoom with the wheel", wheeled < zoomed, f"{zoomed:.1f} ms, then {wheeled:.1f} ms"
    browser.press("Escape")
    seen = {browser.evaluate(selected)}
    for key in ["ArrowRight", "ArrowDown", "ArrowDown"]:
        browser.press(key)
        seen.add(browser.evaluate(selected))
    yield "arrows select events", len(seen) > 2, f"{len(seen)} different texts"
    browser.press("Enter")
    visible = browser.evaluate("isVisible(selected)")
    yield "the selected event is visible", visible, visible


def check_search(browser):
    browser.press("/")
    word = browser.evaluate("main.chart.nodes[0]")
    browser.call("Input.insertText", text=word)
    browser.press("Enter")
    browser.settle()
    hits = browser.evaluate("document.getElementById('hits').textContent")
    yield "search", " of " in hits, f"{word}: {hits}"
    browser.evaluate("document.getElementById('query').value = ''; search()")


def take_screenshots(browser, path, directory):
    looks = {"light": {}, "dark": {"scheme": "dark"}, "phone": {"width": 360, "height": 740}}
    for name, options in looks.items():
        browser.open(path, **options)
        browser.screenshot(directory / f"{path.resolve().parent.name}-{name}.png")


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("reports", nargs="+", type=pathlib.Path, metavar="report.html")
    parser.add_argument(
        "--screenshots",
        type=pathlib.Path,
        metavar="DIR",
        help="write a light, a dark and a phone-sized picture of the first screen of each page",
    )
    parser.add_argument(
        "--load-ms-max", type=int, default=1000, help="limit for the first paint (default: %(default)s)"
    )
    args = parser.parse_args()
    failed = 0
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile:
        browser = Browser(profile)
        try:
            for path in args.reports:
                print(path)
                for what, holds, seen in check(browser, path, args.load_ms_max):
                    failed += not holds
                    print(f"  {'✓' if holds else '✗'} {what}: {seen}")
                if args.screenshots:
                    args.screenshots.mkdir(parents=True, exist_ok=True)
                    take_screenshots(browser, path, args.screenshots)
        finally:
            browser.close()
    sys.exit(f"error: {failed} checks failed" if failed else 0)


if __name__ == "__main__":
    main()
