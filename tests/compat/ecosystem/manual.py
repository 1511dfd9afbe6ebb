"""Reads docs/works-with.md and karapace.md, so that the checks run the lines that a reader copies."""

import re
from pathlib import Path

HERE = Path(__file__).resolve().parent
PAGE = (HERE.parents[2] / "docs/works-with.md").read_text()
KARAPACE_PAGE = (HERE / "karapace.md").read_text()


def code_blocks(heading, language):
    page = KARAPACE_PAGE if heading == "Schema registry" else PAGE
    section = page.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return re.findall(rf"^```{language}\n(.*?)^```", section, re.MULTILINE | re.DOTALL)


def parse_properties(text):
    return dict(re.findall(r"^([\w.]+)=(.*)$", text, re.MULTILINE))


def properties(heading):
    (block,) = code_blocks(heading, "properties")
    return parse_properties(block)
