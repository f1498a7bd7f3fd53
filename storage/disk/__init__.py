"""The file system as storage uses it. It knows no file format.

    files.py               the interface, and its implementation for the operating system
    platform.py            the calls that not every Unix has
    memory_file.py         a file in memory
    stamp.py               detects that a file was copied
    descriptor_reserve.py  spare file descriptors
    procedure.py           a roll or truncation as steps, which the caller's disk worker runs
    loader.py              runs a lookup's disk reads in a thread

tests/support/simulated_disk.py implements the interface, too, with power losses and errors.
"""
