"""Plays the same conversations with the default balancing and with round robin, each on three new llama.cpp servers.

The cached share follows from each server's own counter of the prompt tokens that it processed.
"""

import os
import random
import re
from concurrent.futures import ThreadPoolExecutor

from llama import KEY, start_llama, with_key

from harness.checks import require
from harness.gateway import Gateway
from harness.web import Json, fetch

CONVERSATIONS, TURNS = 6, 4
FIRST_WORDS, LATER_WORDS = 200, 40
TEXT = "harbor vessel current weather island captain journey compass anchor signal morning distance"


def processed_tokens(url: str) -> int:
    metrics = fetch(f"{url}/metrics", key=KEY).text
    return int(float(re.findall(r"^llamacpp:prompt_tokens_total (\S+)", metrics, re.MULTILINE)[0]))


def play(title: str, at_once: int, settings: Json) -> tuple[float, float, int]:
    """Returns the cached share, the share that repeats the previous turn, and the number of servers used."""
    draw, prompts = random.Random(1), list[int]()
    conversations: list[list[Json]] = [[{"role": "system", "content": "Continue."}] for _ in range(CONVERSATIONS)]
    with Gateway(os.environ["PORTOLAN"]) as gateway, ThreadPoolExecutor(at_once) as clients:
        urls = [start_llama(gateway, "--model", os.environ["MODEL"], "--ctx-size", "4096") for _ in range(3)]
        gateway.publish({"models": [with_key("m", *urls, preset="llama.cpp", **settings)]})

        def ask(messages: list[Json]) -> int:
            answer = gateway.chat("m", messages=messages, max_tokens=4, temperature=0).json()
            if "error" in answer:
                raise RuntimeError(answer)
            messages.append({"role": "assistant", "content": answer["choices"][0]["message"]["content"]})
            return int(answer["usage"]["prompt_tokens"])

        for turn in range(TURNS):
            draw.shuffle(conversations)
            for messages in conversations:
                words = draw.choices(TEXT.split(), k=LATER_WORDS if turn else FIRST_WORDS)
                messages.append({"role": "user", "content": " ".join(words)})
            prompts.append(sum(clients.map(ask, conversations)))
        processed = [processed_tokens(url) for url in urls]
    cached, repeated = 1 - sum(processed) / sum(prompts), sum(prompts[:-1]) / sum(prompts)
    print(f"{title}, clients {at_once}: {cached:.1%} of {sum(prompts)} cached, {repeated:.1%} repeated: {processed}")
    return cached, repeated, sum(tokens > FIRST_WORDS for tokens in processed)


def main() -> None:
    cached, repeated, _ = play("defaults", 1, {})
    require("the defaults find nine tenths of the repeated input cached", cached >= 0.9 * repeated)
    # A conversation may leave a busy replica for an idle one.
    cached, _, used = play("defaults", 2, {})
    in_turn, _, _ = play("round robin", 2, {"serving": {"balance": "round_robin"}})
    require("they process at most 0.7 of round robin's tokens", 1 - cached <= 0.7 * (1 - in_turn))
    require("they spread the conversations", used > 1)


if __name__ == "__main__":
    main()
