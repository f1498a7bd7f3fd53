"""AsyncClusterAdmin: the status, settings, members, access control and quotas of a cluster."""

from __future__ import annotations

import asyncio
import datetime as dt
import os
from collections.abc import Iterable
from typing import get_args

from grpc_health.v1 import health_pb2

from quorumlog.client.admin.comparing import Comparison, SegmentSum
from quorumlog.client.admin.describe import (
    ClusterStatus,
    Diagnosis,
    Member,
    NamedProducer,
    Quota,
    Setting,
    StopCheck,
    SyncPolicy,
    cluster_status,
    members_of,
)
from quorumlog.client.admin.replicas import compare_nodes, sum_segments
from quorumlog.client.base import arguments, errors
from quorumlog.client.base.access import AccessCheck, Grant, Rights, User, grants_of, roles_of, wire_rights
from quorumlog.client.base.duration import duration_ms
from quorumlog.client.base.surface import Surface
from quorumlog.client.connection.connection import Connection
from quorumlog.client.connection.node_route import NodeRoute
from quorumlog.client.connection.tls import check_user, password_bytes
from quorumlog.client.consumer.offsets import freshness
from quorumlog.client.consumer.options import Consistency
from quorumlog.proto import entry_pb2, service_pb2
from quorumlog.proto.login import scram
from quorumlog.proto.login.authorization import new_token
from quorumlog.proto.token import Token

_PASSWORD_LENGTH_MIN = 12


class AsyncClusterAdmin(Surface):
    """The methods of AsyncClient for the cluster as a whole."""

    _connection: Connection

    @property
    def session_token(self) -> Token:
        """The token of this client's writes: with `after=` it, other clients see them too."""
        return self._connection.session

    async def status(self, *, local: bool = False, node: str = "", timeout_ms: int = 0) -> ClusterStatus:
        """Return the state of every node that answers, or with `local` of the asked one alone.

        Without `node`, another one is asked if the first knows no leader: it may be cut off, or removed.
        """
        request = arguments.request(service_pb2.StatusRequest, local=local, timeout_ms=timeout_ms)
        deadline = self._connection.deadline()
        address = await self._connection.address_of(node, deadline) if node else ""
        answer = await self._connection.call(request, node=address, deadline=deadline)
        if not (local or node or answer.leader_id):
            answer = await self._connection.status_of_others(request, deadline) or answer
        return cluster_status(answer)

    async def use_key(self, key_id: str, *, rewrite: bool = False) -> None:
        """Encrypt new records with this key; "none" ends encryption.

        `rewrite`: also write all stored records again, in the background; status() counts the
        `topics_to_rewrite`. Raises InvalidRequest if a member lacks the key or does not answer.
        """
        request = arguments.request(service_pb2.UseKeyRequest, key_id=key_id, rewrite=rewrite)
        await self._connection.write(request)

    async def set_setting(self, key: str, value: str) -> None:
        """Change a setting of the whole cluster, such as "log.retention_age" to "7d". Raises InvalidRequest.

        `value`: as in a configuration file; "none" takes a limit away. With "default" the configurations of
        the nodes count again. settings() shows which settings are `replicated`: those can be changed.

        "log.time" with the value "now" sets the log's time back, as `quorumlog cluster rewind-time` does.
        """
        request = arguments.request(service_pb2.SetSettingRequest, key=key, value=value)
        await self._connection.write(request)

    async def set_sync_policy(self, policy: SyncPolicy) -> None:
        """Deprecated: use `set_setting("log.sync", policy)`. Raises UnknownOption."""
        if policy not in get_args(SyncPolicy):
            expected = ", ".join(get_args(SyncPolicy))
            raise errors.UnknownOption(f"policy: expected one of {expected}, got {policy!r}")
        try:
            await self.set_setting("log.sync", policy)
        except errors.Unsupported:  # the leader runs the first release
            request = service_pb2.SetSyncPolicyRequest(policy=f"SYNC_{policy.upper()}")
            answer = await self._connection.call(request, write=True)
            self._connection.saw(Token.of_index(answer.raft_index))

    async def list_grants(self, *, consistency: Consistency = "session") -> tuple[Grant, ...]:
        """Return what clients may do by the log, ascending by id; those in the nodes' files count beside."""
        return grants_of(await self._describe_access(consistency))

    async def list_roles(self, *, consistency: Consistency = "session") -> dict[str, Rights]:
        """Return the roles that were made, by name."""
        return roles_of(await self._describe_access(consistency))

    async def _describe_access(self, consistency: Consistency) -> service_pb2.DescribeAccessResponse:
        request = arguments.request(
            service_pb2.DescribeAccessRequest, **freshness(self._connection, consistency)
        )
        answer: service_pb2.DescribeAccessResponse = await self._connection.call(request)
        return answer

    async def grant(
        self,
        clients: str,
        roles: Iterable[str],
        *,
        topics: Iterable[str] | None = None,
        groups: Iterable[str] | None = None,
        producers: Iterable[str] | None = None,
    ) -> int:
        """Let clients do something; return the grant's id, for revoke(). Raises InvalidRequest.

        `clients`: a pattern for the names in their certificates. `roles`: "produce", "consume", "admin",
        "redact", or a role that was made. `topics`, `groups`, `producers`: patterns; without `topics` it is
        for everything. With the first grant all that is not granted is denied.
        """
        rights = wire_rights(roles, topics, groups, producers)
        grant = arguments.request(entry_pb2.Grant, clients=clients, rights=rights)
        return await self._change_access(service_pb2.ChangeAccessRequest(add_grant=grant))

    async def revoke(self, grant_id: int, *, last: bool = False) -> None:
        """Take a grant back. Raises InvalidRequest.

        Without any grant, certificates that have no roles may do everything: say if it may be the `last`.
        """
        removal = arguments.request(entry_pb2.RemoveGrant, grant_id=grant_id)
        request = service_pb2.ChangeAccessRequest(remove_grant=removal, may_open=bool(last))
        await self._change_access(request)

    async def set_role(
        self,
        name: str,
        roles: Iterable[str],
        *,
        topics: Iterable[str] | None = None,
        groups: Iterable[str] | None = None,
        producers: Iterable[str] | None = None,
    ) -> None:
        """Make or change a role, which grants can name. Its rights: as for grant(). Raises InvalidRequest."""
        rights = wire_rights(roles, topics, groups, producers)
        role = arguments.request(entry_pb2.NamedRole, name=name, rights=rights)
        await self._change_access(service_pb2.ChangeAccessRequest(set_role=role))

    async def delete_role(self, name: str) -> None:
        """Remove a role that no grant names any more. Raises InvalidRequest."""
        role = arguments.request(entry_pb2.NamedRole, name=name)
        await self._change_access(service_pb2.ChangeAccessRequest(set_role=role))

    async def list_users(self, *, consistency: Consistency = "session") -> tuple[User, ...]:
        """Return the users, ascending by name."""
        users = (await self._describe_access(consistency)).users
        return tuple(
            User(each.name, tuple(each.mechanisms), each.changed_ms, each.expires_ms) for each in users
        )

    async def set_password(self, name: str, password: str) -> None:
        """Create a user, or replace its password or token. It may do nothing until a grant names it.

        The password needs at least 12 characters. Only SCRAM verifiers of it are sent. Raises UnknownOption.
        """
        await self._set_user(name, password, 0)

    async def _set_user(self, name: str, password: str, expires_after_ms: int) -> None:
        check_user(name)
        secret = password_bytes(password)
        if len(password) < _PASSWORD_LENGTH_MIN:
            raise errors.UnknownOption(f"password: expected at least {_PASSWORD_LENGTH_MIN} characters")
        verifiers = [
            await asyncio.to_thread(scram.derive, mechanism, secret, os.urandom(scram.SALT_BYTES_MIN))
            for mechanism in scram.HASHES
        ]
        user = entry_pb2.User(name=name, verifiers=verifiers)
        request = service_pb2.ChangeAccessRequest(set_user=user, expires_after_ms=expires_after_ms)
        answer = await self._connection.write(request)
        if expires_after_ms and not answer.expires_ms:
            raise errors.Unsupported(
                "expires_after: the leader runs an older version: upgrade every node first"
            )

    async def issue_token(self, name: str, *, expires_after: str | dt.timedelta | None = None) -> str:
        """As set_password(), with a new random token. Returns the token; the cluster cannot show it again.

        `expires_after`: such as "30d"; then the token stops working, also on open connections. None: never.
        """
        check_user(name)
        lifetime_ms = 0 if expires_after is None else duration_ms("expires_after", expires_after)
        if expires_after is not None and lifetime_ms <= 0:
            raise errors.UnknownOption("expires_after: expected a duration above 0, or None")
        token = new_token(name)
        await self._set_user(name, token, lifetime_ms)
        return token

    async def delete_user(self, name: str) -> None:
        """Remove a user; its streams end at their next message. Its grants stay. Raises InvalidRequest."""
        check_user(name)
        await self._change_access(service_pb2.ChangeAccessRequest(set_user=entry_pb2.User(name=name)))

    async def _change_access(self, request: service_pb2.ChangeAccessRequest) -> int:
        answer = await self._connection.write(request)
        return int(answer.grant_id)

    async def check_access(
        self, role: str = "", *, client: str = "", topic: str = "", group: str = "", producer: str = ""
    ) -> AccessCheck:
        """Say whether a client may do something, and why; by default this one.

        Without topic, group or producer: for everything. Without `role`: which roles it has for anything.
        """
        request = arguments.request(
            service_pb2.CheckAccessRequest,
            client=client,
            role=role,
            topic=topic,
            group=group,
            producer=producer,
            after=[self._connection.session],
        )
        answer = await self._connection.call(request)
        return AccessCheck(answer.client, answer.allowed, answer.reason, tuple(answer.roles))

    async def diagnose(self, node: str) -> Diagnosis:
        """Return what a node, given by id or address, knows of itself: its last log lines, its files."""
        deadline = self._connection.deadline()
        route = await self._connection.route_to(node, deadline)
        request = service_pb2.DiagnoseRequest(node_id=route.node_id)
        answer = await self._connection.call(request, node=route.address, deadline=deadline)
        return Diagnosis(tuple(answer.log), tuple(answer.files), answer.platform)

    async def settings(self, node: str = "") -> tuple[Setting, ...]:
        """Return the settings of the cluster, then those of a node, given by id or address, or of any."""
        deadline = self._connection.deadline()
        route = await self._connection.route_to(node, deadline) if node else NodeRoute("")
        request = service_pb2.DescribeSettingsRequest(node_id=route.node_id, after=[self._connection.session])
        answer = await self._connection.call(request, node=route.address, deadline=deadline)
        return tuple(
            Setting(each.key, each.value, each.source, each.help, each.replicated) for each in answer.settings
        )

    async def sum_segments(
        self, node: str, *, bytes_per_second: int = 0, through_index: int = 0
    ) -> list[SegmentSum]:
        """Have one node, given by id or address, read, verify and sum up its sealed segments.

        The node reads at that rate; 0 leaves it to the node. It takes as long as it takes, if the node says
        meanwhile that it is awake; else Timeout or ConnectionFailed is raised. With `through_index` the
        entries up to that one count, also those of a segment that is not sealed.
        """
        return await sum_segments(
            self._connection, node, bytes_per_second=bytes_per_second, through_index=through_index
        )

    async def compare_replicas(self, *, bytes_per_second: int = 0) -> Comparison:
        """Have every node sum up its sealed segments, one node after the other, and compare them.

        Each reads at that rate; 0 leaves it to the node. Damage and silence are part of the answer.
        """
        return await compare_nodes(self._connection, (await self.status()).nodes, bytes_per_second)

    async def check_health(self, service: str = "", *, node: str = "", timeout_ms: int = 3_000) -> bool:
        """Ask a node, given by id or address (or any), whether it serves: by the gRPC health protocol.

        `service`: "" serves reads; "leader" leads; "voter" counts in elections; "intact" has nothing damaged.
        Raises UnknownOption if there is no such service, ConnectionFailed or Timeout if the node is silent.
        """
        deadline = self._connection.deadline(timeout_ms)
        address = await self._connection.address_of(node, deadline) if node else ""
        request = arguments.request(health_pb2.HealthCheckRequest, service=service)
        try:
            answer = await self._connection.call(request, node=address, deadline=deadline)
        except errors.InvalidRequest as error:
            raise errors.UnknownOption(f"service: the node knows no {service!r}") from error
        return bool(answer.status == health_pb2.HealthCheckResponse.SERVING)

    async def upgrade(self, level: int = 0) -> int:
        """Raise the log's feature level, and return it; 0: as far as all members know.

        It never falls again. Raises Unsupported, with the nodes that run an older version or do not answer.
        """
        request = arguments.request(service_pb2.UpgradeRequest, level=level)
        answer = await self._connection.call(request, write=True)
        return int(answer.feature_level)

    # Members.

    async def members(self) -> tuple[Member, ...]:
        """Return the members, ascending by node id, as the leader has them."""
        return (await self.status()).members

    async def add_member(
        self, node_id: str, peer_address: str, *, timeout_ms: int = 60_000
    ) -> tuple[Member, ...]:
        """Add a node, wait until it is a full member, and return the members.

        It is a learner until it has caught up. Raises MembershipRefused; OutcomeUnknown if it has not by
        then: it goes on by itself, and a repeated call waits for it.
        """
        deadline = self._connection.deadline(timeout_ms)
        request = arguments.request(service_pb2.AddMemberRequest, node_id=node_id, peer_address=peer_address)
        try:
            answer = await self._connection.write(request, deadline)
        except errors.OutcomeUnknown as error:
            error.hint = (
                f"{node_id} becomes a full member as soon as it runs and has caught up: ask again to wait "
                f"for it, or undo it: quorumlog cluster remove {node_id}"
            )
            raise
        return members_of(answer.members)

    async def remove_member(self, node_id: str, *, timeout_ms: int = 30_000) -> tuple[Member, ...]:
        """Remove a node and return the members that are left. One that leads hands over first.

        Raises UnknownNode, MembershipRefused, TransferFailed, OutcomeUnknown.
        """
        deadline = self._connection.deadline(timeout_ms)
        request = arguments.request(service_pb2.RemoveMemberRequest, node_id=node_id)
        try:
            answer = await self._connection.write(request, deadline)
        except errors.UnknownNode as error:
            if not error.repeated:
                raise
            return await self.members()  # an attempt whose answer was lost has done it
        return members_of(answer.members)

    async def set_member_address(
        self, node_id: str, peer_address: str, *, timeout_ms: int = 30_000
    ) -> tuple[Member, ...]:
        """Change the address at which the other nodes connect to a member, and return the members.

        Start the node at the new address first. Raises UnknownNode, MembershipRefused, OutcomeUnknown.
        """
        deadline = self._connection.deadline(timeout_ms)
        request = arguments.request(
            service_pb2.SetMemberAddressRequest, node_id=node_id, peer_address=peer_address
        )
        return members_of((await self._connection.write(request, deadline)).members)

    async def transfer_leadership(self, target: str = "", *, timeout_ms: int = 0) -> str:
        """Hand leadership to a node, or without `target` to the most advanced follower; return the leader.

        Writes wait meanwhile, so `timeout_ms` is short: 2 s if it is 0. Raises UnknownNode,
        TransferFailed.
        """
        request = arguments.request(
            service_pb2.TransferLeadershipRequest, target=target, timeout_ms=timeout_ms
        )
        answer = await self._connection.call(request, write=True)
        return str(answer.leader_id)

    async def check_stop(self, node_id: str) -> StopCheck:
        """Ask the leader whether the cluster would go on without this node. Raises UnknownNode."""
        request = arguments.request(service_pb2.CheckStopRequest, node_id=node_id)
        answer = await self._connection.call(request, to_leader=True)
        return StopCheck(node_id, answer.safe, answer.reason)

    # Quotas.

    async def set_quota(
        self,
        clients: str,
        *,
        produce_bytes_per_s: int = 0,
        consume_bytes_per_s: int = 0,
        requests_per_s: int = 0,
        max_groups: int = 0,
        max_members: int = 0,
    ) -> None:
        """Limit what each of some clients may do; 0: no limit, all 0: no quota.

        `clients`: a pattern for the names in their certificates, "billing-*", or for the addresses of those
        without one, "ipv4:10.0.0.*". If several fit, the lowest limit counts. A client that writes, reads or
        asks more in a second has to wait. `max_groups`: consumer groups that it has made, `max_members`:
        consumers that it has in groups; both only for clients with a certificate.
        """
        quota = arguments.request(
            entry_pb2.SetQuota,
            clients=clients,
            produce_bytes_per_s=produce_bytes_per_s,
            consume_bytes_per_s=consume_bytes_per_s,
            requests_per_s=requests_per_s,
            max_groups=max_groups,
            max_members=max_members,
        )
        request = service_pb2.SetQuotaRequest(quota=quota)
        await self._connection.write(request)

    async def list_quotas(self, *, consistency: Consistency = "session") -> list[Quota]:
        """Return all quotas, ascending by their clients."""
        answer = await self._connection.call(
            service_pb2.ListQuotasRequest(**freshness(self._connection, consistency))
        )
        return [
            Quota(
                each.clients,
                each.produce_bytes_per_s,
                each.consume_bytes_per_s,
                each.requests_per_s,
                each.max_groups,
                each.max_members,
            )
            for each in answer.quotas
        ]

    # Outboxes.

    async def list_producers(self, *, consistency: Consistency = "session") -> list[NamedProducer]:
        """Return the names of outboxes and their marks, ascending by name."""
        answer = await self._connection.call(
            service_pb2.ListProducersRequest(**freshness(self._connection, consistency))
        )
        return [
            NamedProducer(each.name, each.mark, each.last_ms, each.identity, each.producer_id, each.epoch)
            for each in answer.producers
        ]

    async def forget_producer(self, name: str) -> None:
        """Forget the name of an outbox and its mark: the next one starts from nothing.

        Raises UnknownProducer.
        """
        request = arguments.request(service_pb2.ForgetProducerRequest, name=name)
        await self._connection.write(request)
