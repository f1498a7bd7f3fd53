"""The code that tests share. No test imports from another test module or from a conftest.py."""
