"""The HTTP routes: `python routes.py FLAG...` starts a node, and ends it when it builds its application."""

from __future__ import annotations

import json
import os
import re
import runpy
from collections.abc import Sequence

from starlette.applications import Starlette
from starlette.routing import Route


def _print_routes(_application: Starlette, routes: Sequence[Route], **_others: object) -> None:
    paths = (f"{method} {route.path}" for route in routes for method in route.methods)
    print(
        json.dumps([re.sub(r"{\w+", "{", each) for each in paths]), flush=True
    )  # parameter names are private
    os._exit(0)


if __name__ == "__main__":
    Starlette.__init__ = _print_routes
    runpy.run_module("quorumlog.node", run_name="__main__")
