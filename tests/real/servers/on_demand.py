"""Ollama and llama.cpp's router, each with two models and room for one, load none until a client asks."""

import json
import os
import re
import subprocess
import time

from processes import KEY, Processes, check, fetch, free_port, model, processes, wait_for

NAMES = ("one", "two")
# Two rounds of health checks.
IDLE_S = 35


def start_ollama(run: Processes) -> str:
    url = f"http://127.0.0.1:{free_port()}"
    variables = {
        "OLLAMA_HOST": url,
        "HOME": str(run.directory),
        "OLLAMA_MAX_LOADED_MODELS": "1",
        "OLLAMA_NO_CLOUD": "1",
    }
    run.start("ollama", ["ollama", "serve"], **variables)
    wait_for("Ollama", lambda: fetch(f"{url}/api/version"))
    for number, name in enumerate(NAMES, 1):
        text = f"FROM {os.environ['MODEL']}\nPARAMETER num_thread 1\nPARAMETER num_ctx {256 * number}\n"
        (run.directory / "Modelfile").write_text(text)
        command = ["ollama", "create", name]
        subprocess.run(command, cwd=run.directory, env=os.environ | variables, check=True, capture_output=True)
    return url


def main(run: Processes) -> None:
    ollama, key = start_ollama(run), {"credential": KEY}
    (run.directory / "models").mkdir()
    for name in NAMES:
        (run.directory / f"models/{name}.gguf").symlink_to(os.environ["MODEL"])
    router = run.start_llama("--models-dir", "models", "--models-max", "1", "--ctx-size", "512")
    resident = run.start_llama("--model", os.environ["MODEL"], "--ctx-size", "512")

    def loaded() -> list[str]:
        listed = json.loads(fetch(f"{router}/v1/models"))["data"]
        at_router = [one["id"] for one in listed if one["status"]["value"] != "unloaded"]
        return [one["name"] for one in json.loads(fetch(f"{ollama}/api/ps"))["models"]] + at_router

    run.start_gateway(
        [
            *(model(name, [ollama], preset="ollama") for name in (*NAMES, "typo")),
            *(model(f"routed-{name}", [router], key, upstream_model=name) for name in (*NAMES, "typo")),
            model("no-preset", [ollama], upstream_model="Two:latest"),
            model("native", [ollama], upstream_model="two", dialect="ollama"),
            model("scraped", [resident], key, serving={"metrics_path": "/metrics"}),
            model("keyless", [resident], serving={"metrics_path": "/metrics", "probe": False}),
            model("adapter", [], lora={"base": "scraped", "path": "/none"}),
        ]
    )
    time.sleep(IDLE_S)
    inferences = len(re.findall(r'POST +"/(?:v1|api)/chat', run.log("ollama")))
    check("idle Ollama gets no inference", inferences == 0, inferences)
    check(f"no model is loaded after {IDLE_S} idle seconds", not loaded(), loaded())
    site = json.loads(run.portolan("regions", "--json"))["sites"]["local"]
    check(
        "only the wrong names are ejected", {one["model"] for one in site["outages"]} == {"typo", "routed-typo"}, site
    )
    problems = {(one["model"], one["kind"]) for one in site["problems"]}
    expected = {("typo", "probe"), ("routed-typo", "probe"), ("keyless", "metrics"), ("scraped", "adapter")}
    check("checks, scrapes and adapters that fail are reported, and no others", problems == expected, site)
    for place, text in {"doctor": run.portolan("doctor"), "the log": run.log("gateway")}.items():
        check(
            f"{place} has the servers' messages", "model 'typo' not found" in text and "Invalid API Key" in text, text
        )
    check("the base model does not answer for an adapter", "error" in run.chat("adapter"))

    answers = [run.chat(name) for name in ("one", "routed-one", "scraped")]
    check("clients are served", all("choices" in one for one in answers), answers)
    time.sleep(IDLE_S / 2)
    check("their models stay loaded", loaded() == ["one:latest", "one"], loaded())


if __name__ == "__main__":
    with processes() as started:
        main(started)
