"""Shared parts of the benchmark scripts: a mesh of real processes, a catalog, and a model server that counts."""
