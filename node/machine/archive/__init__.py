"""What is archived of topics, and what must leave the log.

Redactions -> Archives -> topics
"""
