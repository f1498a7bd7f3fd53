"""The replicated state of archive files, pending redactions and tiered storage."""
