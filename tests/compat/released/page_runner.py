"""Run the blocks of one page of the manual, in order, as its reader's main script."""

import ast
import linecache
import re
import sys
from pathlib import Path


def run_blocks(blocks: list[str]) -> None:
    names = vars(sys.modules["__main__"])
    for module in re.findall(r"from (my_\w+) import", "".join(blocks)):
        Path(f"{module}.py").write_text(blocks[0], "utf-8")  # as the page tells its reader
    for number, block in enumerate(blocks, 1):
        name = f"block {number}"
        linecache.cache[name] = len(block), None, block.splitlines(True), name
        try:
            eval(compile(block, name, "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT), names)
        except NameError as error:  # a fragment, unless the error is in the library
            if error.__traceback__.tb_next.tb_next:
                raise
        for closed in re.findall(r"^with .* as (\w+):", block, re.M):
            names.pop(closed, None)
