"""Third-party Kafka clients and their tests, against real nodes. They are downloaded into build/kafka-suites.

Of kafka-python's integration tests, those for ACLs, leader election, log directories and reassignment do not
apply, because these are not served. Three more need an old broker or python-snappy.

No test runs librdkafka's suite. To run it, build librdkafka 2.15 and use quick mode (`-Q -L`, broker version
3.9.0) against three nodes with `kafka.auto_create_topics = true` and `kafka.default_partitions = 4`.

    0052, 0077, 0109, 0115, 0119   call Kafka's own scripts
    0107, 0111, 0126, 0135, 0142   need a cluster without auto-creation, or with SASL
    0170 to 0185                   need share groups, which are not served
    0028, 0047, 0053, 0097         are left out by `-L`
    0082, 0098, 0101, 0110         have not been run: left out in quick mode, or built without RapidJSON

0081 is the one test that applies and is expected to fail. It requires manual replica assignments to be kept,
and broker configs and SCRAM users to be alterable.
"""
