"""The process that writes archive files, at normal priority. At its own, parallel tests would starve it."""

from quorumlog.storage.archive import __main__ as archive

if __name__ == "__main__":
    archive.NICE = 0
    archive.main()
