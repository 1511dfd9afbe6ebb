"""Reads docs/works-with.md, so that the checks run the lines that a reader copies."""

import re
from pathlib import Path

HERE = Path(__file__).resolve().parent
PAGE = (HERE.parents[2] / "docs/works-with.md").read_text()


def code_blocks(heading, language):
    section = PAGE.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(rf"^```{language}\n(.*?)^```", section, re.MULTILINE | re.DOTALL)


def parse_properties(text):
    return dict(re.findall(r"^([\w.]+)=(.*)$", text, re.MULTILINE))


def properties(heading):
    (block,) = code_blocks(heading, "properties")
    return parse_properties(block)
