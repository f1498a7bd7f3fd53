"""The guides, with the packages that their readers get today."""
