"""The files of a release, and the compatibility of this checkout with every release."""
