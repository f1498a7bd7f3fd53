import os

# An S3 client without credentials must never ask the cloud's metadata service for the machine's own.
os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
