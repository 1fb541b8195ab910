"""Takes examples from the guide, so that the tests run what a reader copies."""

from installations import ROOT


def example(start):
    """Return the text of the one code block that begins like this after its backticks, without its first line."""
    _, rest = (ROOT / "docs/guides/transactions.md").read_text().split(f"```{start}")
    return (start + rest).partition("\n")[2].partition("```")[0]
