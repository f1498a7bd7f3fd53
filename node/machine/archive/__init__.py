"""The replicated state of archive files and of pending redactions."""
