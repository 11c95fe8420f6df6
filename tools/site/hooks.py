"""MkDocs hooks that build the site from the Markdown as it is written for the repository."""

import posixpath
import re
from pathlib import Path

REPOSITORY = "https://github.com/leatlog/leat/blob/main/"
# The target of a link to a page below docs/, without its anchor.
PAGE = re.compile(r"\]\((\w[\w/.-]*\.md)(?:#[\w-]+)?\)")
# The target of a link into a parent directory.
UPWARD = re.compile(r"(?<=\]\()\.\./[^)\s]+")


def on_config(config):
    """Makes each section of docs/README.md a part of the navigation."""
    index = Path(config.docs_dir, "README.md").read_text(encoding="utf-8")
    config.nav = [{"Home": "README.md"}]
    listed = set()

    def new_pages(text):
        pages = [page for page in dict.fromkeys(PAGE.findall(text)) if page not in listed]
        listed.update(pages)
        return pages

    for section in index.split("\n## ")[1:]:
        title, _, text = section.partition("\n")
        rows = [line.strip("|").split("|") for line in text.splitlines() if line.startswith("|")]
        if rows:  # each column is a group of pages
            entries = [{column[0].strip(): new_pages(" ".join(column))} for column in zip(*rows, strict=True)]
        else:
            entries = new_pages(text)
        if entries:
            config.nav.append({title: entries})


def on_page_markdown(markdown, page, **_):
    """Points the links that leave docs/ to the repository."""

    def resolve(link):
        path = posixpath.normpath(posixpath.join("docs", posixpath.dirname(page.file.src_uri), link[0]))
        is_in_site = path.startswith("docs/") and not path.endswith(".go")
        return link[0] if is_in_site else REPOSITORY + path

    return UPWARD.sub(resolve, markdown)
