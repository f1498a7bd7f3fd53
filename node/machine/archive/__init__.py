"""The state of archive files and redactions. Redactions depends on Archives, and that on Topics."""
