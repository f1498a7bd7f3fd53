"""Generates the tables of docs/reference/configuration.md from node/config/settings.py."""

from __future__ import annotations

import re
from collections import defaultdict

from quorumlog.node.config.exposure import INSECURE
from quorumlog.node.config.settings import SETTINGS, Setting
from quorumlog.node.service.settings import LIMITS
from tools.generate import DOCS, CannotGenerate, Files, with_sections
from tools.generate.markdown import prose, table

PAGE = DOCS / "reference" / "configuration.md"

# Each section of the configuration file has a table of its own name on the page, except for these.
_TABLE_OF = {
    "": "identity",
    **dict.fromkeys(("client", "peer", "wire", "http"), "addresses"),
    **dict.fromkeys(("tiering", "encryption"), "log"),
    "login": "authorization",
}


def _row(setting: Setting) -> tuple[str, str, str]:
    summary, _, described = setting.help.partition(" (default: ")
    default = f"`{setting.default}`" if setting.default else described.removesuffix(")") or "not set"
    sentence = re.sub(r"^[a-z]+(?=[ -])", lambda word: word[0].capitalize(), summary)
    return f"`{setting.key}`", prose(default), prose(f"{sentence}. {setting.details}")


def files() -> Files:
    """Yield the page."""
    page = PAGE.read_text()
    ports = page.partition("### Ports")[2].partition("\n#")[0]
    rows = defaultdict(list)
    for key, setting in SETTINGS.items():
        if key.endswith("listen") and f"`{key}`" not in ports:
            raise CannotGenerate(f"add `{key}` to the table of ports in {PAGE.name}")
        section = "tls" if key == INSECURE else key.rpartition(".")[0]
        rows[_TABLE_OF.get(section, section)].append(_row(setting))
    sections = {name: table(("Key", "Default", "Meaning"), each) for name, each in rows.items()}
    sections["overrides"] = "\n" + "".join(f"- `{key}`\n" for key in LIMITS) + "\n"
    yield PAGE, with_sections(page, sections)
