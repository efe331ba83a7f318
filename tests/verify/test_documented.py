"""The models in docs/guides/verify.md run, and print what stands below them."""

import re
from pathlib import Path

import pytest

PAGE = Path(__file__).parents[2] / "docs" / "guides" / "verify.md"
CODE = re.compile(r"```python\n(.*?)```(?:\n\n```text\n(.*?)```)?", re.DOTALL)
EXAMPLES = CODE.findall(PAGE.read_text())


@pytest.mark.parametrize(("code", "printed"), EXAMPLES)
def test_an_example_prints_what_the_page_says(
    code: str, printed: str, capsys: pytest.CaptureFixture[str]
) -> None:
    exec(compile(code, PAGE.name, "exec"), {"__name__": "example"})
    said = capsys.readouterr().out
    assert said
    assert printed in ("", said)
