# Passes the shell's AWS credentials and endpoint to the nodes, for tiered storage. See docs/operate/compose.md.
#
#   docker compose -f compose.yaml -f deploy/compose.s3.yaml up --wait

x-node: &node
  environment:
    # A name without a value is passed only if it is set.
    AWS_ACCESS_KEY_ID:
    AWS_SECRET_ACCESS_KEY:
    AWS_SESSION_TOKEN:
    AWS_ENDPOINT_URL:
    # boto3 ignores the others if they are empty, but not an empty region.
    AWS_DEFAULT_REGION: ${AWS_DEFAULT_REGION:-us-east-1}

services:
  n1: *node
  n2: *node
  n3: *node
