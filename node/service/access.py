"""AccessService: the RPCs for access control."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence

from quorumlog.node.base.leadership import Leadership
from quorumlog.node.base.refusal import Refusal
from quorumlog.node.base.session_tokens import token_at
from quorumlog.node.config.grants import GrantTable, granted, why_allowed, why_no_topic_matches
from quorumlog.node.logs.audit import audit
from quorumlog.node.machine.result import AccessChanged
from quorumlog.node.raft_group.raft_group import RaftGroup
from quorumlog.node.reading.freshness import WAIT_S
from quorumlog.node.requests.call import Call, Caller, WriteRouter, deadline_of, handles, parse
from quorumlog.proto import entry_pb2
from quorumlog.proto import service_pb2 as pb
from quorumlog.proto.identity import ADMIN, ROLES
from quorumlog.proto.methods import Method
from quorumlog.proto.protocol import FOR_EVER_MS
from quorumlog.proto.reason import Reason

_KINDS = ("topic", "group", "producer")
_LIFETIME_MS_MAX = 1000 * 365 * 86_400_000


class AccessService:
    """Changes, lists and explains grants, roles and users."""

    def __init__(self, raft_group: RaftGroup, router: WriteRouter, *, has_sasl: bool = False) -> None:
        """`has_sasl`: the Kafka ports identify users even if TLS is off."""
        self._has_sasl = has_sasl
        self._raft_group = raft_group
        self._machine = raft_group.machine
        self._router = router
        # two administrators could otherwise revoke each other's last permission
        self._changing = asyncio.Lock()

    @handles(Method.CHANGE_ACCESS)
    async def change(self, raw: bytes, call: Call) -> bytes:
        """Add or remove a grant, or change a named role or a user."""
        request = await parse(pb.ChangeAccessRequest, raw)
        kind = request.WhichOneof("change")
        if kind is None:
            raise Refusal(Reason.BAD_REQUEST, "the request must specify a grant, role or user to change")
        operation = entry_pb2.Operation(**{kind: getattr(request, kind)})

        async def apply(left_s: float) -> bytes:
            until_s = time.monotonic() + left_s
            self._check_effect(call.caller, operation)
            async with self._changing:
                steps = [operation]
                if kind == "set_user":
                    # A new leader may not have applied the user's lifetime or grants yet.
                    await Leadership(self._raft_group.consensus).confirm(left_s)
                    operation.set_user.expires_ms = self._expiry_ms(request)
                    # The grants go first: after a failure in between, the deletion can be repeated.
                    steps[:0] = self._revocations(operation.set_user)
                self._check(call.caller, steps, may_open=request.may_open)
                for step in steps:
                    left_s = until_s - time.monotonic()
                    committed, result = await call.writes.propose(self._raft_group, step, left_s)
                    audit("access", caller=str(call.caller.identity or ""), change=_shown(step))
            assert isinstance(result, AccessChanged), f"expected an AccessChanged result, got {result!r}"
            token = token_at(self._machine, committed.index)
            return pb.ChangeAccessResponse(
                token=token, grant_id=result.grant_id, expires_ms=operation.set_user.expires_ms
            ).SerializeToString()

        return await self._router.submit(Method.CHANGE_ACCESS, raw, call, apply)

    def _expiry_ms(self, request: pb.ChangeAccessRequest) -> int:
        """Return when a user's new secret expires, or 0. By default it has the lifetime of the old one."""
        lifetime_ms, old = request.expires_after_ms, self._machine.access.users.get(request.set_user.name)
        if not lifetime_ms and old is not None and old.expires_ms:
            lifetime_ms = max(1, old.expires_ms - old.changed_ms)
        if lifetime_ms in (0, FOR_EVER_MS) or not request.set_user.verifiers:
            return 0
        return time.time_ns() // 1_000_000 + min(lifetime_ms, _LIFETIME_MS_MAX)

    def _revocations(self, user: entry_pb2.User) -> list[entry_pb2.Operation]:
        """Return the removals of the grants for a user that is deleted, which a namesake would inherit."""
        access = self._machine.access
        if user.verifiers or user.name not in access.users:
            return []
        return [
            entry_pb2.Operation(remove_grant=entry_pb2.RemoveGrant(grant_id=grant.grant_id))
            for grant in access.grants
            if grant.clients == user.name
        ]

    def _check_effect(self, caller: Caller, operation: entry_pb2.Operation) -> None:
        """Raise Refusal for a grant or role that could never apply."""
        if operation.HasField("add_grant") and caller.identity is None and not self._has_sasl:
            problem = "without TLS, clients are not identified, so a grant would restrict nobody"
            advice = "first set tls.certificate, tls.key and tls.authority on the nodes"
            raise Refusal(Reason.BAD_REQUEST, f"{problem}: {advice}")
        patterns = (*operation.add_grant.rights.topics, *operation.set_role.rights.topics)
        if problem := why_no_topic_matches(patterns):
            raise Refusal(Reason.BAD_REQUEST, problem)

    def _check(self, caller: Caller, steps: Sequence[entry_pb2.Operation], *, may_open: bool) -> None:
        """Raise Refusal if an access control change would take away the caller's own admin rights.

        Removing the last grant makes the roles in certificates count again, so that requires `may_open`.
        """
        if caller.identity is None:
            return
        access, name, in_file = self._machine.access, caller.identity.name, caller.grants_in_file()
        if caller.identity.user_version and name not in access.users:  # changed while it waited for the lock
            raise Refusal(Reason.UNAUTHENTICATED, f"the user {name} was deleted")
        removed = {step.remove_grant.grant_id for step in steps if step.HasField("remove_grant")}
        grants, roles = [each for each in access.grants if each.grant_id not in removed], list(access.roles)
        operation = steps[-1]
        if operation.HasField("add_grant"):
            grants.append(operation.add_grant)
        elif operation.HasField("set_role"):
            roles = [each for each in roles if each.name != operation.set_role.name] + [operation.set_role]
        elif operation.HasField("set_user"):
            user = operation.set_user
            if user.name == name and not user.verifiers and (caller.identity.user_version or removed):
                raise Refusal(
                    Reason.BAD_REQUEST, f"{name} cannot delete its own user; ask another administrator"
                )
        if access.grants and not grants and in_file is None and not may_open:
            problem = "removing the last grant gives every client certificate the roles that it names"
            raise Refusal(
                Reason.BAD_REQUEST, f"{problem}; to remove it anyway, pass --last (in Python, last=True)"
            )
        after = granted(caller.identity, in_file, GrantTable.agreed(grants, roles))
        if not why_allowed(after, name, ADMIN, "", "")[0]:
            problem = f"{name} would lose the permission to manage access"
            advice = f"first grant {name} the admin role for the whole cluster"
            if not grants and in_file is None:
                advice = "use a certificate that names the role admin"
            raise Refusal(Reason.BAD_REQUEST, f"{problem}: {advice}")

    @handles(Method.DESCRIBE_ACCESS)
    async def describe(self, raw: bytes, call: Call) -> bytes:
        """List all replicated grants, named roles and users, from this node's state."""
        request = await parse(pb.DescribeAccessRequest, raw)
        await self._raft_group.freshness.admit(request, deadline_of(call, WAIT_S))
        return pb.DescribeAccessResponse(
            grants=self._machine.access.grants,
            roles=self._machine.access.roles,
            users=[_described(user) for _, user in sorted(self._machine.access.users.items())],
            token=token_at(self._machine, self._machine.applied_index),
        ).SerializeToString()

    @handles(Method.CHECK_ACCESS)
    async def check(self, raw: bytes, call: Call) -> bytes:
        """Report the caller's identity, or whether a client has a permission and why."""
        request = await parse(pb.CheckAccessRequest, raw)
        await self._raft_group.freshness.admit(request, deadline_of(call, WAIT_S))
        caller = call.caller
        own_name = caller.identity.name if caller.identity is not None else ""
        client = request.client or own_name
        if client != own_name and caller.identity is not None:
            caller.calling(Method.DESCRIBE_ACCESS).admit()
        grants = caller.grants_of(client)
        answer = pb.CheckAccessResponse(client=client, allowed=True)
        if not request.role:
            answer.reason = "; ".join(grant.source for grant in grants or ())
            answer.roles.extend(role for role in ROLES if any(role in grant.roles for grant in grants or ()))
            return answer.SerializeToString()
        if request.role not in ROLES:
            raise Refusal(Reason.BAD_REQUEST, f"role: expected {', '.join(ROLES)}, got {request.role[:64]!r}")
        given = [kind for kind in _KINDS if getattr(request, kind)]
        if len(given) > 1:
            raise Refusal(Reason.BAD_REQUEST, "specify at most one of topic, group and producer")
        kind = given[0] if given else ""
        name = getattr(request, kind) if kind else ""
        if grants is None and client and self._has_sasl:
            table = GrantTable.agreed(self._machine.access.grants, self._machine.access.roles)
            answer.allowed, reason = why_allowed(table.of(client), client, request.role, kind, name)
            answer.reason = f"{reason}; TLS is off, so this applies only to the Kafka ports"
        elif grants is None:
            answer.reason = "TLS is off, so clients are not identified and have full access"
        elif client != own_name and not self._machine.access.grants and caller.grants_in_file() is None:
            answer.reason = "no grants are defined, so only the roles in the client's certificate apply"
            if client in self._machine.access.users:
                answer.allowed, answer.reason = False, f"no grant applies to the user {client}"
        else:
            answer.allowed, answer.reason = why_allowed(grants, client, request.role, kind, name)
        return answer.SerializeToString()


def _described(user: entry_pb2.User) -> pb.UserDescription:
    mechanisms = [each.mechanism for each in user.verifiers]
    return pb.UserDescription(
        name=user.name, mechanisms=mechanisms, changed_ms=user.changed_ms, expires_ms=user.expires_ms
    )


def _shown(operation: entry_pb2.Operation) -> str:
    """Format an access control change for the audit log, leaving out password verifiers."""
    if operation.HasField("set_user"):
        return f"{'set' if operation.set_user.verifiers else 'delete'}_user {operation.set_user.name}"
    return " ".join(str(operation).split())
