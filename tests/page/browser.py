"""Headless Chromium, driven over its DevTools pipe. As a program: browser.py URL PREFIX saves what the page shows."""

import base64
import fcntl
import json
import os
import select
import subprocess
import sys
import tempfile
import time

WAIT_SECONDS = 60
DESKTOP, PHONE = 1280, 390
FLAGS = [
    "--headless",
    # The gate runs as root.
    "--no-sandbox",
    "--disable-gpu",
    "--disable-background-networking",
    "--disable-component-update",
    "--no-first-run",
    "--no-proxy-server",
    "--hide-scrollbars",
    # Nothing leaves loopback.
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*",
    "--remote-debugging-pipe",
]


class Browser:
    """One tab. It keeps the errors that the page causes, and the addresses that it asks for."""

    def __init__(self):
        self.errors, self.requests = [], []
        self.number, self.session, self.unread = 0, None, b""
        self.profile = tempfile.TemporaryDirectory(ignore_cleanup_errors=True)
        commands, self.to = os.pipe()
        self.answers, written = os.pipe()
        # Chromium reads descriptor 3 and writes 4. These two are above both, so neither replaces the other.
        ends = [fcntl.fcntl(end, fcntl.F_DUPFD, 10) for end in (commands, written)]
        start = f'exec chromium "$@" 3<&{ends[0]} 4>&{ends[1]}'
        flags = [*FLAGS, f"--user-data-dir={self.profile.name}"]
        self.process = subprocess.Popen(["bash", "-c", start, "-", *flags], pass_fds=ends, stderr=subprocess.DEVNULL)
        for end in [commands, written, *ends]:
            os.close(end)
        target = self.call("Target.createTarget", url="about:blank")["targetId"]
        self.session = self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        for domain in ["Runtime", "Log", "Network"]:
            self.call(f"{domain}.enable")
        self.look(DESKTOP, "light")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        # It ends when its pipe does.
        os.close(self.to)
        try:
            self.process.wait(WAIT_SECONDS)
        finally:
            self.process.kill()
            self.profile.cleanup()

    def call(self, method, **parameters):
        self.number += 1
        message = {"id": self.number, "method": method, "params": parameters}
        if self.session:
            message["sessionId"] = self.session
        os.write(self.to, json.dumps(message).encode() + b"\0")
        while (message := self.receive()).get("id") != self.number:
            self.note(message.get("method"), message.get("params"))
        assert "error" not in message, f"{method}: {message}"
        return message["result"]

    def receive(self):
        while b"\0" not in self.unread:
            assert select.select([self.answers], [], [], WAIT_SECONDS)[0], "Chromium doesn't answer"
            more = os.read(self.answers, 1 << 20)
            assert more, "Chromium has ended: is the package chromium installed?"
            self.unread += more
        message, self.unread = self.unread.split(b"\0", 1)
        return json.loads(message)

    def note(self, event, details):
        if event == "Runtime.exceptionThrown":
            self.errors.append(json.dumps(details["exceptionDetails"]))
        elif event == "Log.entryAdded" and details["entry"]["level"] == "error":
            self.errors.append(details["entry"]["text"])
        elif event == "Network.requestWillBeSent":
            self.requests.append(details["request"]["url"])

    def run(self, script):
        answer = self.call("Runtime.evaluate", expression=script, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in answer, f"{script}: {answer}"
        return answer["result"].get("value")

    def text(self, selector="body"):
        return self.run(f"document.querySelector({json.dumps(selector)})?.innerText ?? ''")

    def until(self, selector, words):
        """Waits until an element shows these words, and gives its text."""
        deadline = time.monotonic() + WAIT_SECONDS
        while words not in (text := self.text(selector)):
            assert time.monotonic() < deadline, f"{selector} never shows {words!r}: {self.text()}\n{self.errors}"
            time.sleep(0.1)
        return text

    def wait(self, condition):
        deadline = time.monotonic() + WAIT_SECONDS
        while not self.run(condition):
            assert time.monotonic() < deadline, f"never true: {condition}: {self.text()}\n{self.errors}"
            time.sleep(0.1)

    def open(self, url):
        self.call("Page.navigate", url=url)
        self.until("#verdict", "healthy")

    def press_enter(self):
        key = {"key": "Enter", "code": "Enter", "windowsVirtualKeyCode": 13}
        self.call("Input.dispatchKeyEvent", type="keyDown", text="\r", **key)
        self.call("Input.dispatchKeyEvent", type="keyUp", **key)

    def double_click(self, selector):
        """Clicks twice at the start of an element, which selects its first word."""
        x, y = self.run(f"""{{
            const node = document.querySelector({json.dumps(selector)});
            node.scrollIntoView({{ block: "center" }});
            const box = node.getBoundingClientRect();
            [box.left + 3, box.top + box.height / 2]
        }}""")
        for count in [1, 2]:
            for kind in ["mousePressed", "mouseReleased"]:
                self.call("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=count)

    def reload(self):
        self.run("window.isOld = true")
        self.call("Page.reload")
        deadline = time.monotonic() + WAIT_SECONDS
        while self.run("window.isOld"):
            assert time.monotonic() < deadline, "the page is not loaded again"
            time.sleep(0.1)

    def look(self, width, scheme):
        self.call("Emulation.setDeviceMetricsOverride", width=width, height=600, deviceScaleFactor=1, mobile=False)
        self.call("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    def screenshots(self, prefix):
        for name, width, scheme in [("dark", DESKTOP, "dark"), ("phone", PHONE, "light"), ("light", DESKTOP, "light")]:
            self.look(width, scheme)
            height = self.run("document.documentElement.scrollHeight")
            whole = {"x": 0, "y": 0, "width": width, "height": height, "scale": 1}
            picture = self.call("Page.captureScreenshot", clip=whole, captureBeyondViewport=True)
            with open(f"{prefix}-{name}.png", "wb") as file:
                file.write(base64.b64decode(picture["data"]))


if __name__ == "__main__":
    with Browser() as browser:
        browser.open(sys.argv[1])
        browser.wait("[...document.querySelectorAll('section')].every((one) => one.querySelector('table, p, form'))")
        with open(f"{sys.argv[2]}.txt", "w") as shown:
            shown.write(browser.text() + "\n")
        browser.screenshots(sys.argv[2])
