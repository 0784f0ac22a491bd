"""Ollama and llama.cpp's router, each with two models and room for one, load none until a client asks."""

import os
import re
import subprocess
import time

from llama import KEY, start_llama, with_key

from harness.catalog import self_hosted
from harness.checks import require, wait_for
from harness.gateway import Gateway
from harness.processes import free_port
from harness.web import fetch, is_ok

NAMES = ("one", "two")
# Two rounds of health checks.
IDLE_S = 35


def start_ollama(gateway: Gateway) -> str:
    url = f"http://127.0.0.1:{free_port()}"
    variables = {
        "OLLAMA_HOST": url,
        "HOME": str(gateway.home),
        "OLLAMA_MAX_LOADED_MODELS": "1",
        "OLLAMA_NO_CLOUD": "1",
    }
    server = gateway.spawn(["ollama", "serve"], "ollama.log", os.environ | variables)
    server.wait_until("Ollama", lambda: is_ok(f"{url}/api/version"))
    for number, name in enumerate(NAMES, 1):
        text = f"FROM {os.environ['MODEL']}\nPARAMETER num_thread 1\nPARAMETER num_ctx {256 * number}\n"
        (gateway.home / "Modelfile").write_text(text)
        command = ["ollama", "create", name]
        subprocess.run(command, cwd=gateway.home, env=os.environ | variables, check=True, capture_output=True)
    return url


def main(gateway: Gateway) -> None:
    ollama = start_ollama(gateway)
    (gateway.home / "models").mkdir()
    for name in NAMES:
        (gateway.home / f"models/{name}.gguf").symlink_to(os.environ["MODEL"])
    router = start_llama(gateway, "--models-dir", "models", "--models-max", "1", "--ctx-size", "512")
    resident = start_llama(gateway, "--model", os.environ["MODEL"], "--ctx-size", "512")

    def loaded() -> list[str]:
        listed = fetch(f"{router}/v1/models", key=KEY).json()["data"]
        at_router = [one["id"] for one in listed if one["status"]["value"] != "unloaded"]
        return [one["name"] for one in fetch(f"{ollama}/api/ps").json()["models"]] + at_router

    models = [
        *(self_hosted(name, ollama, preset="ollama") for name in (*NAMES, "typo")),
        *(with_key(f"routed-{name}", router, upstream_model=name) for name in (*NAMES, "typo")),
        self_hosted("no-preset", ollama, upstream_model="Two:latest"),
        self_hosted("native", ollama, upstream_model="two", dialect="ollama"),
        with_key("scraped", resident, serving={"metrics_path": "/metrics"}),
        self_hosted("keyless", resident, serving={"metrics_path": "/metrics", "probe": False}),
        {"name": "adapter", "lora": {"base": "scraped", "path": "/none"}},
    ]
    gateway.publish({"models": models})
    time.sleep(IDLE_S)
    inferences = len(re.findall(r'POST +"/(?:v1|api)/chat', (gateway.home / "ollama.log").read_text()))
    require("idle Ollama gets no inference", inferences == 0, inferences)
    require(f"no model is loaded after {IDLE_S} idle seconds", not loaded(), loaded())
    site = gateway.query("regions")["sites"]["local"]
    require(
        "only the wrong names are ejected", {one["model"] for one in site["outages"]} == {"typo", "routed-typo"}, site
    )
    problems = {(one["model"], one["kind"]) for one in site["problems"]}
    expected = {("typo", "probe"), ("routed-typo", "probe"), ("keyless", "metrics"), ("scraped", "adapter")}
    require("checks, scrapes and adapters that fail are reported, and no others", problems == expected, site)
    messages = ("model 'typo' not found", "Invalid API Key")
    wait_for("the problems to open", lambda: all(one in gateway.run("doctor").stdout for one in messages), poll_s=1)
    for place, text in {"doctor": gateway.run("doctor").stdout, "the log": gateway.logs()}.items():
        require(f"{place} has the servers' messages", all(one in text for one in messages), text)
    require("the base model does not answer for an adapter", "error" in gateway.chat("adapter", max_tokens=4).json())

    answers = [gateway.chat(name, max_tokens=4).json() for name in ("one", "routed-one", "scraped")]
    require("clients are served", all("choices" in one for one in answers), answers)
    time.sleep(IDLE_S / 2)
    require("their models stay loaded", loaded() == ["one:latest", "one"], loaded())


if __name__ == "__main__":
    with Gateway(os.environ["PORTOLAN"]) as started:
        main(started)
