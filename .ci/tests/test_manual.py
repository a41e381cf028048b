"""The Markdown files are readable in the repository, and their links lead somewhere."""

import json
import re
import subprocess
from collections import Counter
from pathlib import Path
from urllib.parse import unquote

ROOT = Path(__file__).resolve().parents[2]
LISTED = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "*.md"]
PAGES = [ROOT / name for name in subprocess.check_output(LISTED, cwd=ROOT, text=True).splitlines()]


def prose(page):
    """The text without code blocks and comments."""
    return re.sub(r"^ *(```+).*?^ *\1|<!--.*?-->", "", page.read_text(), flags=re.DOTALL | re.MULTILINE)


def anchors(page):
    """The anchors that GitHub gives to the headings."""
    headings = re.findall(r"^#+ (.*)", prose(page), re.MULTILINE)
    counts = Counter(re.sub(r"\]\(.*?\)|[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings)
    return {f"{name}-{number}" if number else name for name, count in counts.items() for number in range(count)}


def links(page):
    """File and anchor of each relative link."""
    text = re.sub(r"`[^`\n]*`", "", prose(page))
    found = re.findall(r'\]\(([^)\s]+)|^\[[^]]+\]: (\S+)|(?:src|srcset|href)="([^"]+)"', text, re.MULTILINE)
    targets = [unquote(target).partition("#") for target in map("".join, found) if not re.match("[a-z]+:", target)]
    return [((page.parent / path).resolve() if path else page, anchor) for path, _, anchor in targets]


def broken(page):
    return [
        (file, anchor)
        for file, anchor in links(page)
        if not file.exists() or (anchor and file.suffix == ".md" and anchor not in anchors(file))
    ]


def test_links_and_anchors_exist():
    assert [f"{page}: {file}#{anchor}" for page in PAGES for file, anchor in broken(page)] == []


def test_broken_links_are_found(tmp_path):
    page = tmp_path.resolve() / "page.md"
    page.write_text(
        "# A `b.c`\n## A b.c\n```\n# code\n[x](code.md)\n```\n"
        "[1](#a-bc) [2](page.md#a-bc-1) [3](https://example.org) [`4`](#code) ![5](gone.png)"
    )
    assert broken(page) == [(page, "code"), (page.with_name("gone.png"), "")]


def test_each_page_is_in_the_summary():
    summary = ROOT / "docs/SUMMARY.md"
    pages = {page for page in PAGES if ROOT / "docs" in page.parents}
    assert pages - {file for file, _ in links(summary)} == {summary}


def test_readme_shows_only_output_that_the_guides_test():
    guides = [(ROOT / "docs" / name).read_text() for name in ["tour.md", "troubleshooting.md"]]
    guides.append(f"```console\n$ make demo\n{(ROOT / 'e2e/subnet/tests/demo-output.txt').read_text()}```")
    blocks = re.findall(r"```console\n.*?```", (ROOT / "README.md").read_text(), re.DOTALL)
    assert blocks
    for block in blocks:
        # A line of three dots skips lines, but not the end of the guide's block.
        pattern = r"\n(?:(?!```).*\n)+".join(map(re.escape, block.split("\n...\n")))
        assert any(re.search(pattern, guide) for guide in guides), block


def test_pages_that_messages_alerts_and_comments_cite_exist():
    # Samples of stored data keep their text, and the tests of the book make up pages.
    places = [":!*.md", ":!*.lock", ":!e2e/compatibility/*/*", ":!.ci/tests"]
    search = ["git", "grep", "-ohP", r"(?<!\w/)\bdocs/[A-Za-z0-9/-]+\.md", "--", *places]
    cited = set(subprocess.check_output(search, cwd=ROOT, text=True).split())
    assert {"docs/runbooks/MyceliumWeightsOld.md", "docs/gateway.md"} <= cited
    assert [page for page in cited if not (ROOT / page).exists()] == []


def test_no_page_needs_a_build():
    assert [page for page in PAGES if "{{#" in page.read_text()] == []


def test_book_has_the_pages_from_outside():
    texts = {
        "../README.md": "[a](docs/x/a.md#b) [license](LICENSE) `f[0](x)` [c](#c) [web](https://example.org)",
        "x/a.md": "[`home`](../../README.md#c)",
    }
    items = [
        {"Chapter": {"path": path, "source_path": path, "content": text, "sub_items": []}}
        for path, text in texts.items()
    ]
    book = json.loads(subprocess.check_output(ROOT / ".ci/book", input=json.dumps([{}, {"items": items}]), text=True))
    assert {item["Chapter"]["path"]: item["Chapter"]["content"] for item in book["items"]} == {
        "project-readme.md": "[a](x/a.md#b) license `f[0](x)` [c](#c) [web](https://example.org)",
        "x/a.md": "[`home`](../project-readme.md#c)",
    }


def test_k3s_upgrade_installs_the_next_minor_version():
    blocks = re.findall(r"```sh\n(.*?)```", (ROOT / "docs/k3s.md").read_text(), re.DOTALL)
    commands = next(block for block in blocks if "get.k3s.io" in block)

    def channel(version):
        stand_ins = f"k3s() {{ printf '{version}'; }}; curl() {{ echo 'echo $INSTALL_K3S_CHANNEL'; }}"
        shell = ["bash", "-c", f"{stand_ins}\n{commands}"]
        return subprocess.run(shell, capture_output=True, text=True, check=False).stdout.strip()

    assert channel(r"k3s version v1.36.4+k3s1 (3dd98cc5)\ngo version go1.26.3\n") == "v1.37"
    assert channel("") == ""
