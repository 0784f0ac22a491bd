"""Counts the built-in detectors' matches in Faker's values, random ids and source code. Start it with guardrails.sh."""

import random
import re
import sys
import sysconfig
import uuid
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path

from acceptance import configuration
from faker import Faker
from openai import APIError, OpenAI
from servers import Servers

from harness.checks import wait_for
from harness.cluster import Cluster

SAMPLES = 1000
LOCALES = ("en_US", "en_GB", "de_DE", "fr_FR")
DETECTORS = ("email", "phone", "card", "iban", "secret")
MASK = re.compile(r"\[(?:EMAIL|PHONE|CARD|IBAN|SECRET)\]")


def generators() -> Iterator[tuple[str, Callable[[], object]]]:
    Faker.seed(1)
    fakers, chance = [Faker(locale) for locale in LOCALES], random.Random(1)
    yield "e-mail addresses", lambda: chance.choice(fakers).company_email()
    yield "IBANs", lambda: chance.choice(fakers).iban()
    yield "card numbers", fakers[0].credit_card_number
    yield from ((f"phone numbers, {locale}", fake.phone_number) for locale, fake in zip(LOCALES, fakers, strict=True))
    yield "UUIDs", lambda: uuid.UUID(int=chance.getrandbits(128), version=4)
    yield "hashes", lambda: chance.randbytes(32).hex()
    yield "53-bit ids", lambda: chance.getrandbits(53)


def report(mask: Callable[[str], str]) -> None:
    for name, generate in generators():
        lines = mask("\n".join(f"It is {generate()} now." for _ in range(SAMPLES))).splitlines()
        whole = sum(MASK.sub("", line) == "It is  now." for line in lines)
        print(f"{name}: {whole} of {SAMPLES} masked whole, {sum('[' in line for line in lines) - whole} in part")
    sources = [path.read_text() for path in sorted(Path(sysconfig.get_path("stdlib")).glob("*.py"))]
    lines = [line.strip() for source in sources for line in mask(source).splitlines() if MASK.search(line)]
    counts = dict(Counter(MASK.findall("".join(lines))))
    print(f"{sum(map(len, sources)) / 1e6:.1f} MB of the library of Python {sys.version.split()[0]}: {counts}")
    print(*lines, sep="\n")


def main() -> None:
    servers = Servers()
    servers.text = "fine"
    with Cluster(sys.argv[1]) as mesh:
        edge = mesh.edges()[0]
        objects = configuration(servers.url, edge.region)
        objects["guardrails"][0]["rules"] = [{"name": name, "detect": name, "action": "mask"} for name in DETECTORS]
        mesh.apply(objects)
        client = OpenAI(base_url=f"{edge.url}/v1", api_key=mesh.key)

        def mask(text: str) -> str:
            client.chat.completions.create(
                model="masking",
                messages=[{"role": "user", "content": text}],
                tools=[{"type": "function", "function": {"name": "save"}}],
            )
            return str(servers.model_requests.pop()["messages"][0]["content"])

        wait_for("the edge serves the route", lambda: mask("a") == "a", ignoring=APIError)
        report(mask)


if __name__ == "__main__":
    main()
