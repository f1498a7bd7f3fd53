"""Detects gevent's monkey patching, under which the client's event loop and threads would hang."""

from __future__ import annotations

import sys

from quorumlog.client.base.errors import WrongEventLoop

_NEEDED = ("threading", "selectors", "queue")


def refuse_gevent() -> None:
    """Raise WrongEventLoop if gevent has replaced modules that the client needs."""
    monkey = sys.modules.get("gevent.monkey")
    replaced = [name for name in _NEEDED if monkey is not None and monkey.is_module_patched(name)]
    if replaced:
        raise WrongEventLoop(
            f"gevent has monkey-patched {', '.join(replaced)}, which the client needs",
            hint=(
                "call gevent.monkey.patch_all(thread=False, select=False, queue=False), or use the client "
                "in a separate process"
            ),
        )
