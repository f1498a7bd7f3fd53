"""Tiered storage, on SeaweedFS. These cases run only by name, and need `weed` on the PATH."""
