# `docker compose up` starts the three nodes that deploy/compose.yaml defines. See docs/operate/compose.md.
#
# This file uses neither `include` nor `name`, which docker-compose 1.29 lacks.

services:
  n1:
    extends: {file: deploy/compose.yaml, service: n1}
    pull_policy: never  # no registry has the image: build it if it is missing
  n2:
    extends: {file: deploy/compose.yaml, service: n2}
  n3:
    extends: {file: deploy/compose.yaml, service: n3}

volumes:
  n1:
  n2:
  n3:
