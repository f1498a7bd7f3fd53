"""Deleting a directory that a node or an open log still writes to."""

import shutil

from tests.support.waiting import eventually


def delete_in_use(path):
    """Delete a tree. A single rmtree() fails if a file is created or renamed in it meanwhile."""

    def is_gone():
        shutil.rmtree(path, ignore_errors=True)
        return not path.exists()

    eventually(is_gone, f"{path} is deleted")
