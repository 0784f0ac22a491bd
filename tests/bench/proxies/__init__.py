"""Parts of `overhead.py`: the gateways, the loads, their measurement and the report."""
