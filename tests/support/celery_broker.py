"""A broker for Celery that needs no server."""

# Celery's own broker in a directory. Each child is replaced after three tasks: the parent forks again.
CELERY_CONFIG = """
import fcntl
from kombu.transport.filesystem import Channel

def locked(method):  # this broker may read a message's file before it is written
    def call(*arguments, **named):
        with open("broker.lock", "w") as lock:
            fcntl.lockf(lock, fcntl.LOCK_EX)
            return method(*arguments, **named)
    return call

Channel._put, Channel._get = locked(Channel._put), locked(Channel._get)
broker_url = "filesystem://"
broker_transport_options = {"data_folder_in": "broker", "data_folder_out": "broker", "polling_interval": 0.05}
worker_max_tasks_per_child = 3
worker_prefetch_multiplier = 100
worker_proc_alive_timeout = 120
worker_lost_wait = 120
"""


def use_directory_broker(directory):
    """Write the module `celeryconfig`, for programs that run in this directory."""
    (directory / "celeryconfig.py").write_text(CELERY_CONFIG)
    (directory / "broker").mkdir()
