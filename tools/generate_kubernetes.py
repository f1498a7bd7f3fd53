"""Makes the kustomize bases of deploy/kubernetes from its Helm chart, and the schema of the chart's values.

Usage: .venv/bin/python tools/generate_kubernetes.py [--check]

    chart/                  the source: edit its templates and values.yaml
    chart/values.schema.json    made from values.yaml: Helm refuses other names
    base/  base/monitoring/     what Helm makes of the chart without any values
    tls/   tls/monitoring/      the same with tls.enabled

This script knows as much of Helm's templates as the chart needs for these; tests/deploy compares the result
with that of Helm itself.
"""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import yaml

KUBERNETES = Path(__file__).resolve().parents[1] / "deploy" / "kubernetes"
CHART = KUBERNETES / "chart"
RELEASE = {"Name": "quorumlog", "Namespace": "default"}
VARIANTS: Mapping[str, Mapping[str, Any]] = {"base": {}, "tls": {"tls": {"enabled": True}}}
MONITORING = "service-monitor.yaml"  # on its own, since it needs the Prometheus operator
# Tables in which any name is good.
OPEN = ("resources",)

_ACTION = re.compile(r"(\s*)\{\{(-?)\s*(.*?)\s*\}\}")


def main(arguments: list[str]) -> int:
    """Write what has changed; with --check only say what would."""
    files = dict(generated())
    stale = [path for path, text in files.items() if not path.exists() or path.read_text() != text]
    known = [path for variant in VARIANTS for path in (KUBERNETES / variant).rglob("*.yaml")]
    left = [path for path in known if path not in files]
    if arguments == ["--check"]:
        for path in [*stale, *left]:
            print(f"{path}: not as generated; run tools/generate_kubernetes.py", file=sys.stderr)
        return 1 if stale or left else 0
    for path in stale:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(files[path])
    for path in left:
        path.unlink()
    return 0


def generated() -> Iterator[tuple[Path, str]]:
    """Return all files that are made from the chart, with their text."""
    values = yaml.safe_load((CHART / "values.yaml").read_text())
    schema = {"$schema": "https://json-schema.org/draft-07/schema#", **schema_of(values)}
    yield CHART / "values.schema.json", json.dumps(schema, indent=2) + "\n"
    for variant, changed in VARIANTS.items():
        chosen = {**values, **{name: {**values[name], **change} for name, change in changed.items()}}
        yield from _base(KUBERNETES / variant, chosen)


def schema_of(value: object, name: str = "") -> dict[str, Any]:
    """Return the schema of a value: its type, and the names in it if it has any."""
    if not isinstance(value, dict):
        kinds = {bool: "boolean", int: "integer", str: "string"}
        return {"type": kinds[type(value)]}
    if not value or name in OPEN:
        return {"type": "object"}
    properties = {each: schema_of(below, each) for each, below in value.items()}
    return {"type": "object", "additionalProperties": False, "properties": properties}


def _base(directory: Path, values: Mapping[str, Any]) -> Iterator[tuple[Path, str]]:
    monitored = {**values, "serviceMonitor": {**values["serviceMonitor"], "enabled": True}}
    names = []
    for template in sorted((CHART / "templates").glob("*.yaml")):
        is_monitoring = template.name == MONITORING
        text = render(template.read_text(), monitored if is_monitoring else values).strip("\n")
        if not text:
            continue
        head = f"# Made by tools/generate_kubernetes.py from chart/templates/{template.name}.\n"
        if is_monitoring:
            yield directory / "monitoring" / template.name, f"{head}{text}\n"
            yield directory / "monitoring" / "kustomization.yaml", _kustomization([template.name])
            continue
        names.append(template.name)
        yield directory / template.name, f"{head}{text}\n"
    yield directory / "kustomization.yaml", _kustomization(names)


def _kustomization(names: list[str]) -> str:
    head = "# Made by tools/generate_kubernetes.py.\napiVersion: kustomize.config.k8s.io/v1beta1\n"
    return f"{head}kind: Kustomization\nresources:\n" + "".join(f"  - {name}\n" for name in names)


def render(template: str, values: Mapping[str, Any]) -> str:
    """Return what Helm makes of a template. Raises ValueError for what this script does not know."""
    text = ""
    shown = [True]  # of each block around this place: is it part of the result?
    around: list[object] = []  # the value of each `with`
    position = 0
    for match in _ACTION.finditer(template):
        space, trims, action = match.groups()
        if all(shown):
            text += template[position : match.start()] + ("" if trims else space)
        position = match.end()
        verb, _, rest = action.partition(" ")
        if verb in ("if", "with", "range"):
            value = _value(rest.rpartition(":= ")[2], values) if all(shown) else None
            if verb == "range" and value:
                raise ValueError(f"{action}: only an empty one is known here")
            shown.append(bool(value))
            around.append(value)
        elif verb == "else":
            shown[-1] = not shown[-1]
        elif verb == "end":
            shown.pop()
            around.pop()
        elif all(shown):
            text += _written(action, values, around)
    return text + template[position:]


def _written(action: str, values: Mapping[str, Any], around: list[object]) -> str:
    source, *pipes = action.split(" | ")
    value = around[-1] if source.endswith(" .") else _value(source.removeprefix("toYaml "), values)
    text = yaml.safe_dump(value).rstrip() if source.startswith("toYaml ") else str(value)
    for pipe in pipes:
        if pipe == "quote":
            text = json.dumps(text)
        elif pipe.startswith("nindent "):
            indent = " " * int(pipe.split()[1])
            text = "\n" + "\n".join(indent + line for line in text.splitlines())
        else:
            raise ValueError(f"{action}: {pipe} is not known here")
    return text


def _value(path: str, values: Mapping[str, Any]) -> object:
    if path.startswith("not "):
        return not _value(path.removeprefix("not "), values)
    if path == 'include "quorumlog.loginPort" .' and not values["settings"]:
        return ""
    value: Any = {"Values": values, "Release": RELEASE}
    if not path.startswith("."):
        raise ValueError(f"{path}: only .Values and .Release are known here")
    for name in path[1:].split("."):
        value = value.get(name)
    return value


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
