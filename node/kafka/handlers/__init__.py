"""The handlers of Kafka requests, one file per area. apis.py lists them."""
