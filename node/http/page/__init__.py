"""The static files of the status page. main.js is the entry point."""
