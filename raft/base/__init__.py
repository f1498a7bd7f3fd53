"""Types that all parts of a replica share: errors, alarms, messages, and the host and machine interfaces."""
