"""The project's own lint rules, for code that is safe in only one file. `make check` runs them."""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Iterator
from importlib.util import resolve_name
from pathlib import Path
from typing import Final, TypeGuard

from quorumlog.proto.features import FLOOR_LEVEL, Feature
from tools.unused_modules import unused_modules

ROOT: Final = Path(__file__).parent.parent
PACKAGES: Final = (
    "proto",
    "storage",
    "raft",
    "node",
    "quorumlog/client",
    "quorumlog/embedded",
    "quorumlog/backup",
)
TASKS: Final = "proto/tasks.py"
FEATURES: Final = "proto/features.py"
# Only these meet a feature level below the floor: in stored data, or at a leader of the last release.
OLD_DATA_READERS: Final = ("node/machine/", "quorumlog/backup/", "quorumlog/client/connection/delay_rules.py")
CONVERSIONS: Final = "node/base/conversion_budget.py"
FORKING: Final = "quorumlog/client/base/forking.py"
ARGUMENTS: Final = "quorumlog/client/base/arguments.py"
TOPIC_READ: Final = "node/service/topic_read.py"
READ_QUOTA: Final = "node/service/read_quota.py"
THREADS: Final = "node/base/threads.py"
ADDRESSES: Final = "proto/grpc_names.py"
SUPPORT: Final = "tests/support"
WAITING: Final = "tests/support/waiting.py"
# They check the limits of a request before they parse it.
PARSERS: Final = ("node/requests/call.py", "node/service/appending/produce.py")
# A line that may decide by an error's text needs a comment `# by text: WHY`.
_ERROR_TEXT: Final = re.compile(
    r"\b(str|repr)\(\w*(error|failure|refusal|cause)\)|\.(message|strerror)\b(?!\.bytes)|\.details\(\)"
)
# These names also hold codes, which may be compared but not searched.
_TEXT_OR_CODE: Final = re.compile(r"\b(reason|cause|details|problem|why\w*)$")
# These decode or encode the records of a batch. A node calls them only within its conversion budget.
_CONVERTERS: Final = frozenset(
    (
        *("ParsedBatch", "decode_batch", "decode_checked_batch", "decode_unless_malformed", "records.decode"),
        *("encode_batch", "encode_columns", "encode_values", "encode_record", "columns_body", "body_of"),
        *("check_records", "with_timestamp", "with_records", "filter_batch", "filter_records", "decompress"),
        *("as_columnar", "as_produced", "AppendTimes", "concatenate", "merge_bodies", "merge_verified"),
        *("concatenate_for_reader", "count_headers", "decode_headers"),
    )
)
_BUDGET: Final = re.compile(r"permit\.(spend|run)|permit: Permit|\.allowance\b")
UNBUDGETED: Final = {
    "node/service/appending/key_writes.py:_has_any": "key_conditions.py budgets each entry",
    "node/reading/batch_loader.py:merged": "merging small batches costs less than sending each",
    "node/reading/batch_loader.py:merged_window": "likewise",
    "node/reading/batch_loader.py:_redact": "only a batch with a redacted record, until it is rewritten",
    "node/reading/batch_loader.py:_trim": "only the first batch of a partition's backup",
    "node/security/audit_topic.py:_write_batch": "the node's own events, one small batch at a time",
    "node/service/group/queue/records.py:append_of": "one record",
    "node/service/group/queue/timer_lanes.py:commit": "a few records of packed timers",
}
ADMISSION: Final = "node/requests/admission.py"
REFUSALS: Final = "node/requests/refusal_table.py"
OUTCOMES: Final = "node/requests/outcomes.py"
_PROPOSERS: Final = frozenset(("propose_one", "propose_all"))
_PROPOSES: Final = re.compile(r"consensus\.(propose|begin|submit)\(")
UNTRACKED: Final = {"node/service/appending/produce.py:begin": "its callers count the request as a whole"}
GRPC_CALL: Final = "node/grpc/call.py"
_BEGINS_CALL: Final = frozenset(("new_call", "_new_call"))
_SENDS: Final = re.compile(r"\bcontext\.(write|send_initial_metadata)\(")
OWN_SENDS: Final = {"node/grpc/login.py:_wrap": "it sends in the task that gRPC cancels with the call"}
_STARTS_WORK: Final = frozenset(
    (
        *(
            "to_thread",
            "in_own_thread",
            "Thread",
            "ThreadWorker",
            "ThreadPoolExecutor",
            "ProcessPoolExecutor",
        ),
        *("Popen", "Process", "create_subprocess_exec", "create_subprocess_shell", "start_new_thread"),
    )
)
# The functions that start a thread or a child process by themselves, and why it cannot touch a closed log.
OWN_THREADS: Final = {
    "node/cleaner/rewrite_process.py:_run_child": "its caller has a hold, and it waits for the child",
    "node/config/key_source.py:load": "the keys are not a part of the log",
    "node/config/key_source.py:_start": "likewise",
    "node/event_loop.py:_start_lookup": "it resolves a name",
    "node/kafka/handlers/cluster.py:_directory": "it asks only for the size of the file system",
    "node/kafka/handlers/producers.py:_list": "it matches names",
    "node/reading/object_store.py:_fetch": "RemoteCache creates the file with a hold, and without a name",
    "node/requests/response_budget.py:disconnect": "it closes a socket",
    "node/security/logins.py:__init__": "it verifies passwords",
    "node/service/per_node.py:read": "it encodes a snapshot",
    "node/tracing/exporting.py:stop": "it sends spans",
    "quorumlog/embedded/log.py:_restore": "it fills a temporary directory, which no log has opened",
    "raft/consensus.py:__init__": "a stop has a hold while it waits for these workers",
    "raft/consensus.py:_wait_for_disk": "it takes that hold",
    "raft/event_loop.py:__init__": "the thread of such a worker",
    "storage/archive/__main__.py:main": "it runs in the child",
}
# Its threads, from in_own_thread(), use only the bucket.
TIERING: Final = "node/tiering/"


def problems(name: str, source: str) -> Iterator[str]:
    """Yield a message for each forbidden construct in a file. `name` is its path in the repository."""
    nodes = list(ast.walk(ast.parse(source)))
    groups = {  # a TaskGroup passes the failures of its tasks on
        ast.unparse(node.optional_vars)
        for node in nodes
        if isinstance(node, ast.withitem)
        and node.optional_vars
        and "TaskGroup" in ast.unparse(node.context_expr)
    }
    for node in nodes:
        if isinstance(node, ast.Compare) and _compares_level(node):
            yield f"{name}:{node.lineno}: a feature level is compared with a number: use {FEATURES}"
        if _is_below_floor(node) and not name.startswith(OLD_DATA_READERS):
            yield f"{name}:{node.lineno}: every running node has this feature: delete the branch"
        if not isinstance(node, ast.Call):
            continue
        owner, _, called = ast.unparse(node.func).rpartition(".")
        if called in ("create_task", "ensure_future", "Task") and owner not in groups and name != TASKS:
            yield f"{name}:{node.lineno}: {called}: use supervise() or spawn() of {TASKS}"
        is_fork_hook = any(each.arg == "after_in_child" for each in node.keywords)
        if is_fork_hook and name.startswith("quorumlog/") and name != FORKING:
            yield f"{name}:{node.lineno}: a fork in C skips this hook: use reset_in_children() of {FORKING}"
        converts_time = called == "timestamp" and not node.args  # pyarrow.timestamp(unit) is a type
        if converts_time and name.startswith("quorumlog/") and name != ARGUMENTS:
            yield f"{name}:{node.lineno}: pandas takes a naive time as UTC: use epoch_s() of {ARGUMENTS}"
        is_request = owner.endswith("Request") and name.startswith("node/")
        if called == "FromString" and is_request and name not in PARSERS:
            yield f"{name}:{node.lineno}: FromString skips the request limits: use parse() of {PARSERS[0]}"


def unbudgeted_conversions(name: str, source: str) -> Iterator[str]:
    """Yield a message for each function in a file of the node that converts records without a permit.

    A private helper needs none, but then its callers do.
    """
    unbudgeted = [
        each
        for each in _definitions(ast.parse(source))
        if f"{name}:{each.name}" not in UNBUDGETED and not _BUDGET.search(ast.unparse(each))
    ]
    converters = set(_CONVERTERS)
    while found := [each for each in unbudgeted if converters & _used_names(each)]:
        for each in found:
            unbudgeted.remove(each)
            if each.name.startswith("_") and not each.name.endswith("__"):
                converters.add(each.name)
            elif each.name not in _CONVERTERS:
                yield f"{name}:{each.lineno}: {each.name} converts records: take a permit of {CONVERSIONS}"


def unadmitted_writes(name: str, source: str) -> Iterator[str]:
    """Yield a message for each place in a file of the node that decides by itself about a client's write."""
    if name.startswith("node/requests/"):
        return
    tree = ast.parse(source)
    for call in (node for node in ast.walk(tree) if isinstance(node, ast.Call)):
        owner, _, called = ast.unparse(call.func).rpartition(".")
        spends_quota = owner.endswith("throttle") and "WRITING" in map(ast.unparse, call.args)
        if spends_quota or (called == "has_capacity" and owner.endswith("consensus")):
            yield f"{name}:{call.lineno}: {called}: admit a write with {ADMISSION}"
    for function in _definitions(tree) if name.startswith("node/service/") else ():
        text = ast.unparse(function)
        serves_call = isinstance(function, ast.AsyncFunctionDef) and any(
            each.arg == "call" for each in function.args.args
        )
        proposes = _PROPOSERS & _used_names(function) or _PROPOSES.search(text)
        if (
            serves_call
            and proposes
            and "call.writes" not in text
            and f"{name}:{function.name}" not in UNTRACKED
        ):
            yield f"{name}:{function.lineno}: {function.name} proposes for a call: use Writes of {OUTCOMES}"


def private_read_rules(name: str, source: str) -> Iterator[str]:
    """Yield a message for each place in a file of the node that waits for appends or uses the read quota."""
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Attribute(attr="wait" | "watch" | "subscribe") if name != TOPIC_READ:
                if ast.unparse(node.value).endswith("tails"):
                    yield f"{name}:{node.lineno}: waits at a partition's end: use {TOPIC_READ}"
            case ast.alias(name="READING") | ast.Attribute(attr="READING") if name != READ_QUOTA:
                yield f"{name}:{node.lineno}: charges the read quota: use {READ_QUOTA}"


def refusals_without_tokens(name: str, source: str) -> Iterator[str]:
    """Yield a message for each failure in a response that is built without a session token."""
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Call) and ast.unparse(node).startswith("failure_for(refused_for("):
            yield f"{name}:{node.lineno}: this failure lacks a session token: use refused_at() of {REFUSALS}"


def unfinished_streams(name: str, source: str) -> Iterator[str]:
    """Yield a message for each function in a file of the node that can leave a gRPC stream without a status.

    GrpcCall sends the headers in a task. respond() and refuse() wait for it, and the runner calls them.
    """
    for function in _definitions(ast.parse(source)) if name != GRPC_CALL else ():
        if _SENDS.search(ast.unparse(function)) and f"{name}:{function.name}" not in OWN_SENDS:
            yield f"{name}:{function.lineno}: {function.name} sends on a gRPC context: use {GRPC_CALL}"
        called = {ast.unparse(node.func) for node in ast.walk(function) if isinstance(node, ast.Call)}
        methods = {each.rpartition(".")[2] for each in called}
        is_ended = {"respond", "refuse"} <= methods or any(each.endswith("runner.run") for each in called)
        if methods & _BEGINS_CALL and not is_ended:
            yield f"{name}:{function.lineno}: {function.name} begins a call: use respond() and refuse()"


def unheld_threads(name: str, source: str) -> Iterator[str]:
    """Yield a message for each thread or child process of a node that could outlive the directory's lock."""
    tree = ast.parse(source)
    excused = {
        node
        for definition in _definitions(tree)
        if name == THREADS or f"{name}:{definition.name}" in OWN_THREADS
        for node in ast.walk(definition)
    }
    for call in (node for node in ast.walk(tree) if isinstance(node, ast.Call) and node not in excused):
        called = ast.unparse(call.func).rpartition(".")[2]
        uses_default_pool = called == "run_in_executor" and "None" in map(ast.unparse, call.args[:1])
        uses_bucket = called == "in_own_thread" and name.startswith(TIERING)
        if uses_default_pool or (called in _STARTS_WORK and not uses_bucket):
            yield f"{name}:{call.lineno}: {called} can outlive a stop: use in_directory() of {THREADS}"


def _definitions(
    parent: ast.Module | ast.ClassDef,
) -> Iterator[ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef]:
    """Yield the functions and methods. A class that is private, or a converter, counts as one function."""
    for node in parent.body:
        if isinstance(node, ast.ClassDef) and not (node.name.startswith("_") or node.name in _CONVERTERS):
            yield from _definitions(node)
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            yield node


def _used_names(definition: ast.AST) -> set[str]:
    """Return the names that are called or passed on, with and without their qualifiers."""
    calls = [node for node in ast.walk(definition) if isinstance(node, ast.Call)]
    names = {ast.unparse(each) for call in calls for each in (call.func, *call.args)}
    return names | {each.rpartition(".")[2] for each in names}


def text_matches(name: str, source: str) -> Iterator[str]:
    """Yield a message for each place in a file that decides by the text of an error."""
    lines = source.split("\n")
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.expr) and _matches_text(node) and "# by text: " not in lines[node.lineno - 1]:
            yield f"{name}:{node.lineno}: decides by an error's text: use a type or a code"


def address_parsers(name: str, source: str) -> Iterator[str]:
    """Yield a message for each place in a file that splits an address at its last colon."""
    for node in ast.walk(ast.parse(source)) if name != ADDRESSES else ():
        match node:
            case ast.Call(ast.Attribute(attr="rpartition" | "rsplit"), [ast.Constant(":"), *_]):
                yield f"{name}:{node.lineno}: parses an address: use split_address() of {ADDRESSES}"


def _matches_text(node: ast.expr) -> bool:
    match node:
        case (
            ast.Compare(ops=[ast.In() | ast.NotIn()], comparators=[searched])
            | ast.Call(func=ast.Attribute(value=searched, attr="startswith" | "endswith" | "find"))
            | ast.Call(func=ast.Attribute(attr="search" | "match" | "fullmatch"), args=[*_, searched])
        ) if _TEXT_OR_CODE.search(text := ast.unparse(searched)) or _ERROR_TEXT.search(text):
            return True
        case ast.Compare(ops=[ast.Eq() | ast.NotEq() | ast.In() | ast.NotIn()]):
            return bool(_ERROR_TEXT.search(ast.unparse(node)))
    return False


def _is_below_floor(node: ast.AST) -> TypeGuard[ast.Attribute]:
    match node:
        case ast.Attribute(value=ast.Name(id="Feature"), attr=name):
            return Feature[name].is_in(FLOOR_LEVEL)
    return False


def _compares_level(node: ast.Compare) -> bool:
    sides = [ast.unparse(side) for side in (node.left, *node.comparators)]
    is_level = any(side.endswith(("feature_level", "_level.level")) for side in sides)
    return is_level and any(side.isdigit() and int(side) > 1 for side in sides)


def imports_of_tests(name: str, source: str) -> Iterator[str]:
    """Yield a message for each import of a test module or a conftest.py, and for a second `until`."""
    tree = ast.parse(source)
    for node in ast.walk(tree):
        if isinstance(node, ast.Import | ast.ImportFrom) and any(map(_is_test_module, _imported(name, node))):
            yield f"{name}:{node.lineno}: imports a test module or conftest.py: move the code to {SUPPORT}"
    for node in tree.body:
        if getattr(node, "name", "").lstrip("_") in ("until", "eventually") and name != WAITING:
            yield f"{name}:{node.lineno}: use until() or eventually() of {WAITING}"


def _imported(name: str, node: ast.Import | ast.ImportFrom) -> list[str]:
    """Return the absolute names that an import may load as modules."""
    if isinstance(node, ast.Import):
        return [each.name for each in node.names]
    package = ".".join(Path(name).parent.parts)
    module = resolve_name("." * node.level + (node.module or ""), package)
    return [module, *(f"{module}.{each.name}" for each in node.names)]


def _is_test_module(module: str) -> bool:
    path = ROOT / f"{module.replace('.', '/')}.py"
    return path.name.startswith(("test_", "conftest.")) and path.exists()


def main() -> int:
    """Print the problems of all files, and return the exit code."""
    paths = sorted(path for package in PACKAGES for path in (ROOT / package).rglob("*.py"))
    found = [each for path in paths for each in problems(path.relative_to(ROOT).as_posix(), path.read_text())]
    for path in sorted({*paths, *(ROOT / "quorumlog").rglob("*.py")}):
        found += text_matches(path.relative_to(ROOT).as_posix(), path.read_text())
        found += address_parsers(path.relative_to(ROOT).as_posix(), path.read_text())
    for path in sorted((ROOT / "node").rglob("*.py")):
        for rule in (
            unbudgeted_conversions,
            unadmitted_writes,
            private_read_rules,
            refusals_without_tokens,
            unfinished_streams,
        ):
            found += rule(path.relative_to(ROOT).as_posix(), path.read_text())
    for name in (path.relative_to(ROOT).as_posix() for path in paths):
        if name.startswith(("storage/", "raft/", "node/", "quorumlog/embedded/")):
            found += unheld_threads(name, (ROOT / name).read_text())
    for path in sorted((ROOT / "tests").rglob("*.py")):
        found += imports_of_tests(path.relative_to(ROOT).as_posix(), path.read_text())
    found += unused_modules(ROOT)
    for problem in found:
        print(problem)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
