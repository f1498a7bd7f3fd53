"""The handlers of Kafka requests, one file per area. apis.py maps API keys to them."""
