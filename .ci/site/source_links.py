"""A preprocessor of mdBook that rewrites the links which work in the repository, and would not on the site.

A link to a folder leads to its README. A link that leaves docs/ leads to NORN_SOURCE_URL, or becomes text without that variable.
"""

import json
import os
import re
import sys
from pathlib import Path
from typing import Any

TREE = Path(__file__).resolve().parents[2]
DOCS = TREE / "docs"
# Code is matched too, so that what looks like a link in it stays as it is.
CODE_OR_LINK = re.compile(r"(?s:```.*?```)|`[^`\n]*`|\[(?P<label>[^\[\]]*)\]\((?P<file>[^)#:\s]+)(?P<anchor>#[^)\s]*)?\)")


def rewrite_link(page: Path, match: re.Match[str]) -> str:
    if match["file"] is None:
        return match[0]
    target = (page.parent / match["file"]).resolve()
    if not target.exists():
        sys.exit(f"{page} links to {match['file']}, which does not exist")
    if target.is_relative_to(DOCS):
        if target.is_file():
            return match[0]
        if (target / "README.md").exists():
            return f"[{match['label']}]({match['file']}/README.md)"
    path = target.relative_to(TREE)
    if source_url := os.environ.get("NORN_SOURCE_URL"):
        return f"[{match['label']}]({source_url}/{path}{match['anchor'] or ''})"
    return f"{match['label']} ({path} in the source)"


def rewrite_chapter(chapter: dict[str, Any]) -> None:
    page = DOCS / chapter["source_path"]
    chapter["content"] = CODE_OR_LINK.sub(lambda match: rewrite_link(page, match), chapter["content"])
    rewrite_items(chapter["sub_items"])


def rewrite_items(items: list[Any]) -> None:
    for item in items:
        if "Chapter" in item:
            rewrite_chapter(item["Chapter"])


if __name__ == "__main__" and sys.argv[1:2] != ["supports"]:
    _context, book = json.load(sys.stdin)
    rewrite_items(book["items"])
    json.dump(book, sys.stdout)
