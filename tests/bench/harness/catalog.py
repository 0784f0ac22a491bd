"""Catalogs of a customer's size: models at real prices, tenants, and keys with a budget each."""

from dataclasses import dataclass

from .cluster import Json

INPUT_NANO_USD = 3_000
"""Price of an input token: $3 per million."""
OUTPUT_NANO_USD = 15_000
"""Price of an output token: $15 per million."""


@dataclass(frozen=True)
class Size:
    """Numbers of objects in a catalog."""

    models: int
    tenants: int
    keys: int


USUAL = Size(200, 1_000, 10_000)
TEN_TIMES = Size(2_000, 10_000, 100_000)


def secret(key: int) -> str:
    """The API key with this number."""
    return f"sk-bench-{key:032d}"


def tenants(size: Size) -> Json:
    """Tenants with one application each."""
    names = [f"tenant-{number}" for number in range(size.tenants)]
    return {"tenants": [{"name": name} for name in names], "apps": [{"tenant": name, "name": "app"} for name in names]}


def keys(size: Size, numbers: range) -> Json:
    """Keys spread over the tenants, each with a strict budget of $100 a month."""
    return {
        "keys": [
            {"name": f"key-{n}", "tenant": f"tenant-{n % size.tenants}", "app": "app", "secret": secret(n)}
            for n in numbers
        ],
        "budgets": [
            {"name": f"key-{n}", "key": f"key-{n}", "unit": "usd", "window": "month", "limit": 100} for n in numbers
        ],
    }


def model(name: str, **more: object) -> Json:
    """A model with a 200k context and a 64k output cap, so that one request holds about a dollar."""
    price = {"input": INPUT_NANO_USD / 1000, "output": OUTPUT_NANO_USD / 1000}
    return {"name": name, "price": price, "context": 200_000, "output_cap": 64_000, **more}


def replicas(url: str, *regions: str) -> list[Json]:
    """One replica at `url` in each region."""
    return [{"name": region, "region": region, "url": url} for region in regions]


def chat(model_name: str, tag: str, **more: object) -> Json:
    """A short chat request that the model server files under `tag`."""
    return {"model": model_name, "messages": [{"role": "user", "content": f"Ticket {tag}: say hello."}], **more}
