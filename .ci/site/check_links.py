"""Fails if a page of a built site links to a file or an anchor that the site lacks. Usage: check_links.py FOLDER"""

import sys
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit


class Page(HTMLParser):
    """The anchors and the links of an HTML file."""

    def __init__(self, file: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: list[str] = []
        self.feed(file.read_text())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.anchors.update(value for name, value in attrs if name == "id" and value)
        if tag != "base":
            self.links.extend(value for name, value in attrs if name in ("href", "src") and value)


def find_broken_links(site: Path) -> Iterator[str]:
    pages = {file: Page(file) for file in site.rglob("*.html")}
    for file, page in pages.items():
        for link in page.links:
            url = urlsplit(link)
            if url.scheme:
                continue
            target = (file.parent / unquote(url.path)).resolve() if url.path else file
            has_file = target.is_relative_to(site) and target.is_file()
            has_anchor = not url.fragment or (target in pages and unquote(url.fragment) in pages[target].anchors)
            if not (has_file and has_anchor):
                yield f"{file.relative_to(site)} has a broken link: {link}"


if __name__ == "__main__":
    sys.exit("\n".join(find_broken_links(Path(sys.argv[1]).resolve())) or None)
