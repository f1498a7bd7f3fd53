apiVersion: v2
name: quorumlog
description: A replicated commit log for people who work in Python
type: application
version: 0.10.0
appVersion: 0.10.0
kubeVersion: ">=1.27.0-0"
