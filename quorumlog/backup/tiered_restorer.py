"""Restores the records of tiered topics to the bucket instead of the disk, one file at a time.

Each node of the new cluster computes the same stubs, and uploads the objects that are not there yet. The
cluster has no birth id before it starts, so its folder in the bucket is a hash of the backup and its name.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Set
from hashlib import blake2b
from pathlib import Path

from quorumlog.backup.checker import check_file
from quorumlog.backup.index import Backup, BackupError, BackupFile
from quorumlog.backup.target import Target, pieces_of, write_durably
from quorumlog.proto import entry_pb2
from quorumlog.storage.archive.request import RewriteRequest
from quorumlog.storage.archive.source import OpenFiles
from quorumlog.storage.archive.upload import Uploader
from quorumlog.storage.archive.writer import name_files
from quorumlog.storage.disk.files import OsFiles
from quorumlog.storage.format.remote_file import claims_of, prefix_of
from quorumlog.storage.lifecycle.segment_directory import SegmentDirectory
from quorumlog.storage.tiering.bucket import Bucket


class TieredRestorer:
    """Uploads a backup's files of tiered topics, and writes their stubs. Raises BackupError, OSError."""

    def __init__(self, backup: Backup, state: entry_pb2.StateSnapshot, cluster: str) -> None:
        """Choose the files to upload: all but the last of each tiered topic, which may be small."""
        if not state.bucket:
            raise BackupError("--tiered: the new cluster has no tiering.bucket: name one with --bucket")
        settings = {topic.topic_id: topic.settings for topic in state.topics}
        self.files: Mapping[BackupFile, int] = {
            file: topic.topic_id
            for topic in backup.topics
            if settings[topic.topic_id].local_retention_ms or settings[topic.topic_id].local_retention_bytes
            for file in topic.files[:-1]
        }
        self.stubs: dict[int, int] = {}  # by the content hash of the uploaded file
        self.folder = blake2b(f"{backup.birth_id} {backup.id} {cluster}".encode(), digest_size=16).digest()
        self._bucket = Bucket(state.bucket, BackupError, is_patient=True)
        self._check_unused()

    def upload(self, target: Target, archive: Path, report: Callable[[int], None]) -> None:
        """Move each file from `target` to the bucket. `report` is called with the bytes done so far."""
        present = {each.name for page in self._bucket.objects(prefix_of(self.folder)) for each in page}
        done = 0
        for file, topic_id in self.files.items():
            path = archive / Path(file.name).name
            write_durably(path, target.pieces(file.name))
            check_file(file, pieces_of(path))
            self._upload(file, topic_id, SegmentDirectory(OsFiles(), archive), present)
            path.unlink()
            report(done := done + file.size)
        OsFiles().sync_directory(archive)
        self._check_unused()

    def _upload(self, file: BackupFile, topic_id: int, archive: SegmentDirectory, present: Set[str]) -> None:
        request = RewriteRequest(topic_id, 0, (file.sum,), (), 0, (), uploads_to=self.folder.hex())
        uploader = Uploader(request, OpenFiles(archive, archive, bucket=self._bucket), "restore", present)
        sum(uploader.steps())
        assert uploader.rewritten is not None
        name_files(archive, uploader.rewritten.names, uploader.rewritten.files)
        (self.stubs[file.sum],) = uploader.rewritten.files

    def _check_unused(self) -> None:
        if self._bucket.listing(claims_of(self.folder)):
            raise BackupError(
                f"a cluster of this name was already started from this backup, and owns "
                f"{self._bucket.where(prefix_of(self.folder))}: add this node to it with `quorumlog cluster "
                "add`, or choose another name with --cluster"
            )
