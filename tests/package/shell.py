"""Commands, and waiting for what they show."""

import subprocess
import time


def run(*command, input=None, code=0, cwd=None):
    """What the command prints. With another `code` than 0, also what it complains about; None accepts any."""
    words = [str(word) for word in command]
    ended = subprocess.run(words, input=input or "", text=True, capture_output=True, timeout=300, cwd=cwd, check=False)
    assert code in (None, ended.returncode), f"{words}: exit code {ended.returncode}\n{ended.stdout}{ended.stderr}"
    return (ended.stdout if code == 0 else ended.stdout + ended.stderr).strip()


def until(words, look, seconds=120):
    """Waits until `look` gives a text with these words."""
    deadline = time.monotonic() + seconds
    while words not in (seen := look()):
        assert time.monotonic() < deadline, f"no {words!r} within {seconds} s, but:\n{seen}"
        time.sleep(0.5)
    return seen


def same(found, expected):
    assert found == expected, f"found {found!r}, expected {expected!r}"


def has(text, words):
    assert words in text, f"no {words!r} in:\n{text}"


def passed(what):
    print(f"ok  {what}")
