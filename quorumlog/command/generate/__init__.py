"""`quorumlog generate`: what Prometheus, Alertmanager and Grafana need to watch a cluster.

alerts.py         the alerts, and what they are computed from
rule_file.py      the rule file that Prometheus reads
scraping.py       the configuration of Prometheus for one cluster
dashboards.py     the dashboards
panels.py         panels and variables as Grafana has them
yaml_text.py      plain values as YAML, for people to read

`deploy/prometheus` and `deploy/grafana` hold the results; `make check` compares them.
"""
