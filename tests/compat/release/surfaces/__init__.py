"""The interfaces that programs depend on. Each module extracts one, and lists the changes that break it.

All but descriptors.py also run as scripts in a release's process, where they print the interface as JSON.
They import nothing of the tests, and must work with every release.
"""
