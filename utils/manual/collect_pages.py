"""Copies the manual into a source folder for mdBook, and derives SUMMARY.md from the list in docs/README.md.

    python3 utils/manual/collect_pages.py FOLDER

Pages and images keep their paths in the repository, so their links stay valid. A source file or folder that a page
links to becomes a page under files/, because a browser would not display it.
"""

import os
import re
import shutil
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CONTENTS = Path("docs/README.md")
SECTION = re.compile(r"- \*\*(?P<title>.+)\*\*")
ENTRY = re.compile(r"  (?P<indent> *)- \[(?P<title>[^]]+)\]\((?P<target>[^)]+)\)")
# Code is matched too, so that nothing in it is taken for a link.
CODE_OR_LINK = re.compile(r"^ *```.*?^ *```$|`[^`\n]+`|\]\((?P<target>[^)#:\s]+)(?=[)#])", re.M | re.S)


def resolve(page: Path, target: str) -> Path:
    """Return the path in the repository that a link on `page` names."""
    path = (ROOT / page.parent / target).resolve()
    if not path.exists() or not path.is_relative_to(ROOT):
        sys.exit(f"{page} links to {target}, which is not in the repository")
    return path.relative_to(ROOT)


def read_contents() -> tuple[list[str], list[Path]]:
    """Return the lines of SUMMARY.md, and the pages of the repository that they name."""
    summary = ["[Overview](README.md)", f"[All pages]({CONTENTS})", "[API reference](api.md)"]
    pages = [Path("README.md"), CONTENTS]
    for line in (ROOT / CONTENTS).read_text("utf-8").splitlines():
        if section := SECTION.fullmatch(line):
            summary.append(f"\n# {section['title']}\n")
        elif entry := ENTRY.fullmatch(line):
            # mdBook takes only whole pages, and lists the headings of the open page itself.
            if "#" not in entry["target"]:
                pages.append(resolve(CONTENTS, entry["target"]))
                summary.append(f"{entry['indent']}- [{entry['title']}]({pages[-1]})")
        elif line.lstrip().startswith("- "):
            sys.exit(f"{CONTENTS}: expected a bold section name or one indented link, got: {line}")
    return summary, pages


def page_of(path: Path) -> Path:
    """Return the page of the book that shows a file or folder of the repository."""
    return path if path.suffix == ".md" else Path(f"files/{path}.md")


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text, "utf-8")


def copy_page(page: Path, book: Path) -> set[Path]:
    """Copy a page and its images. Return the pages, source files and folders that it links to."""
    linked = set()

    def follow_link(match: re.Match[str]) -> str:
        if not match["target"]:
            return match[0]
        path = resolve(page, match["target"])
        if path.suffix in (".png", ".svg"):
            (book / path).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(ROOT / path, book / path)
            return match[0]
        linked.add(path)
        return "](" + os.path.relpath(page_of(path), page.parent)

    write(book / page, CODE_OR_LINK.sub(follow_link, (ROOT / page).read_text("utf-8")))
    return linked


def code_block(file: Path) -> str:
    language = {".mjs": "js", ".conf": "text", "": "text"}.get(file.suffix, file.suffix[1:])
    return f"````{language}\n{file.read_text('utf-8').rstrip()}\n````\n"


def listing(source: Path) -> str:
    """Return a page that shows a file, or the files of a folder."""
    path = ROOT / source
    if path.is_file():
        return f"# {source}\n\n{code_block(path)}"
    files = sorted(file for file in path.iterdir() if file.is_file() and not file.name.startswith("."))
    return f"# {source}\n" + "".join(f"\n## {file.name}\n\n{code_block(file)}" for file in files)


def copy_with_linked_files(pages: list[Path], book: Path) -> set[Path]:
    """Copy the pages, and all that their links lead to. Return everything that got a page."""
    copied: set[Path] = set()
    pending = set(pages)
    while pending:
        path = pending.pop()
        copied.add(path)
        if path.suffix == ".md":
            pending |= copy_page(path, book) - copied
        else:
            write(book / page_of(path), listing(path))
    return copied


def main(book: Path) -> None:
    summary, pages = read_contents()
    sources = sorted(copy_with_linked_files(pages, book) - set(pages))
    summary.append("- [Source files](files/index.md)")
    summary += [f"  - [{source}]({page_of(source)})" for source in sources]
    links = "".join(f"- [{source}](../{page_of(source)})\n" for source in sources)
    write(book / "files/index.md", f"# Source files\n\nThe manual links to these files of the repository.\n\n{links}")
    write(book / "SUMMARY.md", "# Summary\n\n" + "\n".join(summary) + "\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
