"""Copies docs/ and the site's configuration to the directory that the argument names.

The Markdown is written for the repository, so the copy needs a navigation, and other targets for the links that leave docs/.
"""

import json
import posixpath
import re
import shutil
import sys
from pathlib import Path

REPOSITORY = "https://github.com/leatlog/leat/blob/main/"
# The target of a link to a page below docs/, without its anchor.
PAGE = re.compile(r"\]\((\w[\w/.-]*\.md)(?:#[\w-]+)?\)")
# The target of a link into a parent directory.
UPWARD = re.compile(r"(?<=\]\()\.\./[^)\s]+")


def navigation(index):
    """Returns a part for each section of docs/README.md. Each column of a table becomes a group of pages."""
    parts, listed = [{"Home": "README.md"}], set()

    def new_pages(text):
        pages = [page for page in dict.fromkeys(PAGE.findall(text)) if page not in listed]
        listed.update(pages)
        return pages

    for section in index.split("\n## ")[1:]:
        title, _, text = section.partition("\n")
        rows = [line.strip("|").split("|") for line in text.splitlines() if line.startswith("|")]
        groups = [{column[0].strip(): new_pages(" ".join(column))} for column in zip(*rows, strict=True)]
        entries = groups + new_pages(text)
        if entries:
            parts.append({title: entries})
    return parts


def link_to_repository(markdown, directory):
    """Points the links that leave docs/ to the repository. directory is that of the page, such as docs/how-to."""

    def resolve(link):
        path = posixpath.normpath(posixpath.join(directory, link[0]))
        return link[0] if path.startswith("docs/") else REPOSITORY + path

    return UPWARD.sub(resolve, markdown)


def main(target):
    here = Path(__file__).parent
    docs = shutil.copytree(here / "../../docs", target / "docs", ignore=shutil.ignore_patterns("*.go"))
    for page in docs.rglob("*.md"):
        directory = page.parent.relative_to(target).as_posix()
        page.write_text(link_to_repository(page.read_text("utf-8"), directory), "utf-8")
    nav = json.dumps(navigation((docs / "README.md").read_text("utf-8")))
    (target / "mkdocs.yml").write_text(f"{(here / 'mkdocs.yml').read_text('utf-8')}\nnav: {nav}\n", "utf-8")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
