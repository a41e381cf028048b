"""Decodes JSON of any depth.

Everyone can nest 256 calls in an extrinsic. These are more levels of JSON than the recursion limit allows.
"""

import json
import re
from typing import Any

# A bracket, a string, or another scalar. Commas and colons are skipped, because the text is known to be valid.
_TOKEN = re.compile(r'[][{}]|"(?:[^"\\]|\\.)*"|[^][{}\s,:]+')


def loads(text: str) -> Any:  # noqa: ANN401
    """Decode valid JSON."""
    try:
        return json.loads(text)
    except RecursionError:
        pass
    # The items of each open list or object. Those of an object are keys and values in turn.
    levels: list[list[Any]] = [[]]
    for token in _TOKEN.findall(text):
        if token in ("[", "{"):
            levels.append([])
        elif token in ("]", "}"):
            items = levels.pop()
            levels[-1].append(items if token == "]" else dict(zip(items[::2], items[1::2], strict=True)))  # noqa: S105
        else:
            levels[-1].append(json.loads(token))
    return levels[0][0]
