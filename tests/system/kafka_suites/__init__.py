"""`make test-kafka-suites`: Kafka clients and tests that CI does not install. They are kept in build/."""
