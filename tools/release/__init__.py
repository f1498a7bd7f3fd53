"""Builds the files of a release, and publishes nothing: `make release`.

source        the tracked files of the checkout, and the time of its commit
archive       tar files that depend on nothing but their content
distribution  sdist and wheel
protos        the .proto files and their descriptors, taken from the wheel
image         the container image, with that wheel in it
sbom          the list of the packages in that image
"""
