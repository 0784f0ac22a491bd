"""Servers, workloads, gateways and rows of `affinity.py`."""
