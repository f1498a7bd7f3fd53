"""JSON that is read and written again without loss: numbers keep their digits, and repeated names stay."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from typing import Any, Final

_SURROGATE: Final = re.compile("[\ud800-\udfff]")  # valid in JSON as an escape, but not in UTF-8


@dataclass(frozen=True, slots=True)
class Number:
    """A number as it was written. A float would round it, and turn 1e400 into Infinity."""

    text: str

    def __repr__(self) -> str:
        return self.text


class _Object(dict[str, Any]):
    def __init__(self, pairs: list[tuple[str, Any]]) -> None:
        super().__init__(pairs)
        self.pairs = pairs


_DECODER: Final = json.JSONDecoder(
    object_pairs_hook=_Object, parse_float=Number, parse_int=Number, parse_constant=Number
)


def loads(text: bytes | str) -> Any:
    """Parse JSON; every number becomes a Number. Raises ValueError, with a message for the user."""
    try:
        return _DECODER.decode(text if isinstance(text, str) else text.decode("utf-8-sig"))
    except UnicodeDecodeError:
        raise ValueError("not JSON: it is not UTF-8") from None
    except RecursionError:
        raise ValueError("not JSON: it is nested too deeply") from None
    except ValueError as error:
        raise ValueError(f"not JSON: {error}") from None


def dumps(value: Any, *, indented: bool = False) -> str:
    """Format a result of loads(), with the layout of json.dumps(). Raises ValueError."""
    try:
        text = _text(value, "\n" if indented else "")
    except RecursionError:
        raise ValueError("the JSON is nested too deeply") from None
    return _SURROGATE.sub(lambda match: f"\\u{ord(match[0]):04x}", text)


def _text(value: Any, margin: str) -> str:
    inner = margin and f"{margin}  "
    if isinstance(value, _Object) and value:
        brackets, items = "{}", [f"{_text(name, '')}: {_text(each, inner)}" for name, each in value.pairs]
    elif isinstance(value, list) and value:
        brackets, items = "[]", [_text(each, inner) for each in value]
    else:
        return value.text if isinstance(value, Number) else json.dumps(value, ensure_ascii=False)
    return brackets[0] + inner + f",{inner or ' '}".join(items) + margin + brackets[1]
