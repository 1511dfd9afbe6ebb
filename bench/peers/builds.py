"""Finds out how a binary of corelog was built, so that each table can name what it measured."""

import pathlib

# The first mark that a binary contains names its build. tuning/packaging/build-guided adds its marks as symbols.
MARKS = {
    b"corelog_build_guided_lto_thin": "profile-guided, with thin LTO",
    b"corelog_build_guided_lto_fat": "profile-guided, with fat LTO",
    b"corelog_build_guided": "profile-guided",
    b"LLVM_PROFILE_FILE": "instrumented",
    b"PLANTED_BUG": "debug",
}


def build_of(binary: str) -> str:
    content = pathlib.Path(binary).read_bytes()
    for mark, name in MARKS.items():
        if mark in content:
            return name
    return "release"


def caption(build: str, before: str | None = None) -> str:
    text = f"Build: {build}."
    if before:
        text += f" Before: {before}."
    return text
