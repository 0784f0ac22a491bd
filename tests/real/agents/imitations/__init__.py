"""Strict imitations of hosted model services, which listen on loopback."""
