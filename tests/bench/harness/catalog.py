"""Objects of a configuration, up to a customer's size: tenants, keys with a budget each, and models."""

from dataclasses import dataclass

from .web import Json

BUDGET_USD = 20
"""A month's budget, unless a script names another."""


@dataclass(frozen=True)
class Price:
    """Nano-dollars per token."""

    input: int
    output: int


TYPED_PRICE = Price(3_000, 15_000)
"""That of a `priced_model`: $3 and $15 per million tokens."""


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


def keys(size: Size, numbers: range, usd: float = BUDGET_USD) -> Json:
    """Keys spread over the tenants, each with a strict monthly budget."""
    return {
        "keys": [
            {"name": f"key-{n}", "tenant": f"tenant-{n % size.tenants}", "app": "app", "secret": secret(n)}
            for n in numbers
        ],
        "budgets": [
            {"name": f"key-{n}", "key": f"key-{n}", "unit": "usd", "window": "month", "limit": usd} for n in numbers
        ],
    }


def self_hosted(name: str, *urls: str, **more: object) -> Json:
    """A model whose replicas have only a URL, as at a gateway with one region. It costs nothing."""
    return {"name": name, "replicas": [{"url": url} for url in urls], **more}


def priced_model(name: str, **more: object) -> Json:
    """A model with a typed price, context and output cap. A request without a cap of its own holds about a dollar."""
    price = {"input": TYPED_PRICE.input / 1000, "output": TYPED_PRICE.output / 1000}
    return {"name": name, "price": price, "context": 200_000, "output_cap": 64_000, **more}


def replicas(url: str, *regions: str) -> list[Json]:
    """One replica at `url` in each region."""
    return [{"name": region, "region": region, "url": url} for region in regions]


def chat(model_name: str, tag: str, **more: object) -> Json:
    """A short chat request that the model server files under `tag`."""
    return {"model": model_name, "messages": [{"role": "user", "content": f"Ticket {tag}: say hello."}], **more}
