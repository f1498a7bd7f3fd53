"""The administrative methods of AsyncClient, and the values that they return.

cluster.py          AsyncClusterAdmin: status, settings, members, access control, quotas
topics.py           AsyncTopicAdmin: topics and their offsets
groups.py           AsyncGroupAdmin: consumer groups and queues
describe.py         descriptions of the cluster and of topics; describe_groups.py: of groups
topic_limits.py     a topic's settings, from arguments to a message
replicas.py         collects checksums from the nodes; comparing.py compares them
"""
