"""`quorumlog generate`: configuration files for Prometheus, Alertmanager and Grafana.

alerts.py         the alerting and recording rules, and their file for Prometheus
scraping.py       the configuration of Prometheus for one cluster
dashboards.py     the dashboards
panels.py         Grafana's JSON for panels and variables

`deploy/prometheus` and `deploy/grafana` hold the results; `make check` compares them.
"""
