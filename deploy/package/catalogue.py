#!/usr/bin/env python3
"""Gathers the model catalogue, central/core/src/model_facts/models.tsv, from public catalogues.

Prices come from LiteLLM's cost map, or else from genai-prices, which also has announced changes. Where the two
differ, the script stops until catalogue-choices.tsv says which counts. models.dev adds names and limits, and so does
the previous catalogue.
`portolan models prices import` converts the rates: a model with a charge that a price cannot express is left out.
"""

import argparse
import datetime
import json
import math
import re
import subprocess
import sys
import tempfile
from collections import defaultdict
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

Json = dict[str, Any]

OUTPUT = Path(__file__).resolve().parents[2] / "central/core/src/model_facts/models.tsv"
CHOICES = Path(__file__).with_name("catalogue-choices.tsv")
CREDIT = "LiteLLM's cost map (Berri AI), genai-prices (Pydantic) and models.dev, each under the MIT licence"

# Each service's providers in LiteLLM, and its names in genai-prices and models.dev.
SERVICES = {
    "openai": ("openai text-completion-openai", "openai", "openai"),
    "anthropic": ("anthropic", "anthropic", "anthropic"),
    "gemini": ("gemini", "google", "google"),
    "xai": ("xai", "x-ai", "xai"),
    "deepseek": ("deepseek", "deepseek", "deepseek"),
    "moonshot": ("moonshot", "moonshotai", "moonshotai"),
    "zai": ("zai", "zai", "zai"),
    "zhipu": ("", "zhipuai", "zhipuai"),
    "minimax": ("minimax", "minimax", "minimax"),
    "mistral": ("mistral", "mistral", "mistral"),
    "cohere": ("cohere cohere_chat", "cohere", "cohere"),
    "dashscope": ("dashscope", "", "alibaba"),
    "ark": ("volcengine", "", ""),
    "jina": ("jina_ai", "", ""),
    "groq": ("groq", "groq", "groq"),
    "cerebras": ("cerebras", "cerebras", "cerebras"),
    "together": ("together_ai", "together", "togetherai"),
    "fireworks": ("fireworks_ai", "fireworks", "fireworks-ai"),
    "deepinfra": ("deepinfra", "", "deepinfra"),
    "azure": ("azure azure_ai", "azure", "azure"),
    "bedrock": ("bedrock bedrock_converse", "aws", "amazon-bedrock"),
    "vertex": ("vertex_ai vertex_ai-language-models vertex_ai-embedding-models", "google", "google-vertex"),
    "vertex-anthropic": ("vertex_ai-anthropic_models", "google", "google-vertex-anthropic"),
    "openrouter": ("openrouter", "openrouter", "openrouter"),
}
# The services whose current models genai-prices lists, and LiteLLM does not.
LISTED_BY_GENAI = {"openrouter", "zhipu"}
# The models that genai-prices lists under another name.
GENAI_NAMES = {
    ("azure", "text-embedding-ada-002"): "ada",
    ("vertex-anthropic", "claude-3-5-haiku@20241022"): "claude-3-5-haiku",
}
# The forms of real model names. The catalogues also have entries for sizes, regions and commitments.
NAMES = {
    "openai": r"(?!container)[^/]+",
    "xai": r"[^/]+",
    "azure": r"((eu|us)/)?(?!claude|container)[^/]+",
    "bedrock": r"[^/]+",
    "vertex": r"(gemini|text-.*embedding)[^/]+",
    "together": r".+/.+",
    "fireworks": r"accounts/.+",
    "openrouter": r".+/.+(?<!:batch)",
}
CHAT_ONLY = {"anthropic", "bedrock", "vertex", "vertex-anthropic"}
# The embedding models whose requests the gateway writes for Bedrock.
BEDROCK_EMBEDDINGS = r"(\w+\.)?(amazon\.titan-embed-(g1-)?text|cohere\.embed).*"
# The embedding models that Vertex AI serves by `predict`.
VERTEX_EMBEDDINGS = r"(gemini|text|text-multilingual)-embedding-00\d"
# The text rates in a price, with their names in genai-prices.
TEXT_RATES = {"input": "input_mtok", "cached_input": "cache_read_mtok", "output": "output_mtok"}
SURCHARGES = ("regional_processing_uplift_multiplier_eu", "regional_endpoint_uplift_multiplier")
OPERATIONS = {
    "chat": "chat",
    "responses": "chat",
    "completion": "completions",
    "embedding": "embeddings",
    "rerank": "rerank",
    "moderation": "moderations",
    "realtime": "realtime",
    "audio_transcription": "transcriptions,translations",
    "audio_speech": "speech",
    "image_generation": "images,image_edits",
}
CAPABILITIES = {
    "vision": "supports_vision",
    "tools": "supports_function_calling",
    "reasoning": "supports_reasoning",
    "schemas": "supports_response_schema",
}
# Bounds for holds, which no catalogue lists: the tokens of a second of audio, of a generated image, and of a speech.
AUDIO_TOKENS_PER_S = 32
IMAGE_OUTPUT_TOKENS = 32_768
SPEECH_OUTPUT_TOKENS = 16_384
INPUT, OUTPUT_RATE = "input_cost_per_token", "output_cost_per_token"


@dataclass
class Model:
    service: str
    name: str
    entry: Json = field(default_factory=dict)
    is_current: bool = False
    operations: str = "chat"
    context: int | None = None
    output_cap: int | None = None
    audio_tokens_per_s: int | None = None
    price: Any = None


def read_rows(path: Path) -> list[list[str]]:
    return [line.split("\t") for line in path.read_text().splitlines() if not line.startswith("#")]


def token_costs(model: Model) -> Json:
    """Restates the costs of a LiteLLM entry in the units that the gateway counts. Empty if it cannot count them."""
    entry, mode = model.entry, model.entry.get("mode")
    costs = {name: value for name, value in entry.items() if ("cost" in name or "pricing" in name) and value}
    per_token = {name: value for name, value in costs.items() if "token" in name or "search" in name}
    if mode == "moderation" or model.name.endswith(":free"):
        return {INPUT: 0, OUTPUT_RATE: 0, **costs}
    if mode == "audio_speech":
        if INPUT in costs and "output_cost_per_audio_token" in costs:
            model.output_cap = SPEECH_OUTPUT_TOKENS
            return {INPUT: costs[INPUT], OUTPUT_RATE: costs["output_cost_per_audio_token"]}
        return {INPUT: costs["input_cost_per_character"]} if "input_cost_per_character" in costs else {}
    if mode == "audio_transcription":
        if INPUT in costs:
            model.audio_tokens_per_s = AUDIO_TOKENS_PER_S
            return per_token
        model.audio_tokens_per_s = 1
        return {INPUT: costs["input_cost_per_second"]} if "input_cost_per_second" in costs else {}
    if mode == "rerank" and "input_cost_per_query" in costs:
        return {INPUT: 0, "input_cost_per_request": costs["input_cost_per_query"]}
    if mode == "image_generation":
        rate = costs.get("output_cost_per_image_token")
        if rate is None or model.operations == "chat":
            return per_token if rate else {}
        model.output_cap = IMAGE_OUTPUT_TOKENS
        return {**per_token, OUTPUT_RATE: rate}
    # Google's entries restate token rates per second, character and image.
    return per_token if "gemini" in model.name or model.service == "vertex" else costs


def of_litellm(service: str, litellm: Json, ended: str) -> dict[str, Model]:
    models: dict[str, Model] = {}
    for provider in SERVICES[service][0].split():
        for key, entry in litellm.items():
            if entry.get("litellm_provider") != provider:
                continue
            name = re.sub(rf"^({provider}|{service}|vertex_ai)/", "", key)
            draws_in_chat = entry.get("mode") == "image_generation" and "gemini" in name
            operations = "chat" if draws_in_chat else OPERATIONS.get(entry.get("mode"), "")
            is_current = entry.get("deprecation_date", "9") > ended and not re.match("(eu|us)/", name)
            limits = entry.get("max_input_tokens"), entry.get("max_output_tokens")
            models.setdefault(name, Model(service, name, entry, is_current, operations, *limits))
    return models


def candidates(service: str, litellm: Json, genai: list[Json], models_dev: Json, ended: str) -> list[Model]:
    _, genai_name, dev_name = SERVICES[service]
    models = of_litellm(service, litellm, ended)
    for provider in genai:
        if provider["id"] == genai_name and service in LISTED_BY_GENAI:
            for one in provider["models"]:
                name, context = one["id"].lower(), one.get("context_window")
                models.setdefault(name, Model(service, name, is_current=not one.get("deprecated"), context=context))
    for name, one in models_dev.get(dev_name, {}).get("models", {}).items():
        if one.get("modalities", {}).get("output") == ["text"]:
            model, limit = models.setdefault(name, Model(service, name)), one.get("limit", {})
            # LiteLLM gives the limit of the input, which can be less than the context.
            if not model.context or limit.get("input") == model.context:
                model.context = limit.get("context")
            model.output_cap = model.output_cap or limit.get("output")
    for row in read_rows(OUTPUT):
        for name in row[1].split() if row[0] == service else []:
            model = models.setdefault(name, Model(service, name))
            context, cap = (int(number) if number else None for number in row[5:7])
            # Only models.dev tells the context from the limit of the input.
            model.context = (model.context or context) if models_dev else (context or model.context)
            model.output_cap = model.output_cap or cap
    for model in models.values():
        if not model.entry and "embed" in model.name:
            model.operations = "embeddings"
    return [
        model
        for name, model in sorted(models.items())
        if re.fullmatch(r"[A-Za-z0-9][\w.:/@+-]{0,99}", name) and re.fullmatch(NAMES.get(service, ".+"), name)
        if model.operations == "chat"
        or (model.operations and service not in CHAT_ONLY)
        or re.fullmatch(BEDROCK_EMBEDDINGS, name)
        or re.fullmatch(VERTEX_EMBEDDINGS, name)
        if service != "gemini" or model.operations in ("chat", "embeddings")
    ]


def add_prices(portolan: str, models: list[Model], source: Path, providers: list[str], *flags: str) -> None:
    """Prices each model as one of the provider at the same position."""
    config: Json = {
        "providers": [{"name": name, "base_url": "https://catalogue.invalid"} for name in sorted(set(providers))],
        "models": [
            {"name": f"m{at}", "provider": name, "upstream_model": one.name, "operations": one.operations.split(",")}
            for at, (one, name) in enumerate(zip(models, providers, strict=True))
        ],
    }
    text = "".join(
        f"{kind}:\n" + "".join(f"  - {json.dumps(one)}\n" for one in objects) for kind, objects in config.items()
    )
    command = [portolan, "models", "prices", "import", "--json", "-f", "-", "--from", str(source), *flags]
    done = subprocess.run(command, input=text, capture_output=True, text=True, check=False)
    if done.returncode not in (0, 6):
        sys.exit(done.stdout + done.stderr)
    for row in json.JSONDecoder().raw_decode(done.stdout)[0]["models"]:
        model = models[int(row["name"][1:])]
        model.price = row["set"].get("price")
        if "cannot express" in (row["problem"] or ""):
            print(f"{model.service}/{model.name}: {row['problem'].split(';')[0]}", file=sys.stderr)


def text_rates(price: Json | list[Json]) -> dict[str, float]:
    """The rates of today, outside the hours of a discount."""
    version = price[0] if isinstance(price, list) else price
    return {name: float(version[name]) for name in TEXT_RATES if float(version.get(name, 0))}


def agree(one: dict[str, float], other: dict[str, float]) -> bool:
    return all(math.isclose(one[name], other[name], rel_tol=0.01) for name in one.keys() & other.keys())


def reconcile(portolan: str, models: list[Model], genai: list[Json], source: Path) -> list[str]:
    """Takes the dated changes that LiteLLM lacks. Returns the other differences that no row of CHOICES decides."""
    entries = {(provider["id"], one["id"]): one for provider in genai for one in provider["models"]}
    for (service, name), listed in GENAI_NAMES.items():
        entries[SERVICES[service][1], name] = entries[SERVICES[service][1], listed]
    ours = [one for one in models if one.entry and one.price and one.operations in ("chat", "embeddings")]
    ours = [one for one in ours if (SERVICES[one.service][1], one.name) in entries]
    theirs = [replace(one, price=None) for one in ours]
    add_prices(portolan, theirs, source, [SERVICES[one.service][1] for one in theirs])
    choices = {tuple(row[:3]): row[3] for row in read_rows(CHOICES)}
    undecided = []
    for own, other in zip(ours, theirs, strict=True):
        if not other.price:
            continue
        rates = text_rates(own.price), text_rates(other.price)
        history = entries[SERVICES[own.service][1], own.name]["prices"]
        former = [base_rates(one["prices"]) for one in history[:-1]] if isinstance(history, list) else []
        row = (
            f"{own.service}/{own.name}",
            *(" ".join(f"{one.get(name, 0):g}" for name in TEXT_RATES) for one in rates),
        )
        if agree(*rates):
            if isinstance(other.price, list) and isinstance(own.price, dict):
                own.price = [own.price, *other.price[1:]]
        elif choices.get(row) == "genai-prices" or (row not in choices and any(agree(rates[0], one) for one in former)):
            own.price = other.price
        elif choices.get(row) != "litellm":
            undecided.append("\t".join(row))
    return undecided


def base_rates(prices: Json) -> dict[str, float]:
    """The text rates of a price in genai-prices."""
    listed = {name: prices[theirs] for name, theirs in TEXT_RATES.items() if theirs in prices}
    return {name: rate["base"] if isinstance(rate, dict) else rate for name, rate in listed.items()}


def altered_rates(model: Model) -> list[str]:
    """The text rates that the conversion has changed."""
    fields = {"input": INPUT, "cached_input": "cache_read_input_token_cost", "output": OUTPUT_RATE}
    costs = token_costs(model)
    return [
        f"{model.service}/{model.name}: {name} is {rate:g}, and {costs[fields[name]] * 1e6:g} in LiteLLM"
        for name, rate in text_rates(model.price or {}).items()
        if fields[name] in costs and not math.isclose(rate, costs[fields[name]] * 1e6, rel_tol=1e-6)
    ]


def add_limits(models: list[Model]) -> None:
    """Gives a resold model the limits and capabilities that it has at the first service which lists them."""
    known: dict[str, Model] = {}
    for model in models:
        name = model.name.lower().split("/")[-1].removesuffix(":free").replace(".", "-")
        other = known.setdefault(name, model) if model.output_cap else known.get(name, model)
        model.context, model.output_cap = model.context or other.context, model.output_cap or other.output_cap
        model.entry = model.entry or {flag: other.entry.get(flag) for flag in CAPABILITIES.values()}


def facts(model: Model) -> str | None:
    """The columns after the names. None if a request to the model would have no bound on its cost."""
    price, context, cap = model.price, model.context, model.output_cap
    generates = model.operations in ("chat", "completions", "realtime")
    if not price or (generates and not cap and (not context or "anthropic" in model.service)):
        return None
    if not generates:
        makes_tokens = "," in model.operations or model.operations == "speech"
        has_output = isinstance(price, dict) and "output" in price and makes_tokens
        if has_output and not cap:
            return None
        # The limit of the other operations applies to each input, and not to the request.
        context, cap = None, cap if has_output else None
    if model.name.startswith("gemini-2") and isinstance(price, dict) and "web_search" in price:
        price = {**price, "web_search": "0", "tools": {"grounded_prompt": price["web_search"]}}
    flags = [name for name, flag in CAPABILITIES.items() if model.entry.get(flag)]
    surcharge = max(model.entry.get(name, 0) for name in SURCHARGES)
    numbers = [context, cap and min(cap, context or cap), model.audio_tokens_per_s, round(surcharge * 1000)]
    columns = [model.operations, ",".join(flags), "" if model.is_current else "old"]
    columns += [str(int(number)) if number else "" for number in numbers]
    return "\t".join([*columns, re.sub(r'"([\w.]+)"', r"\1", json.dumps(price))])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("portolan", help="the executable")
    parser.add_argument("litellm", type=Path, help="LiteLLM's model_prices_and_context_window.json")
    parser.add_argument("genai", type=Path, help="data.json of genai-prices, version 2")
    parser.add_argument("models_dev", type=Path, nargs="?", help="api.json of models.dev")
    parser.add_argument("--versions", required=True, help="the versions or dates of the three files")
    args = parser.parse_args()
    today = datetime.datetime.now(datetime.UTC).date().isoformat()
    litellm, genai = (json.loads(path.read_text()) for path in (args.litellm, args.genai))
    dev = json.loads(args.models_dev.read_text()) if args.models_dev else {}
    # Providers often serve a model for months after its announced end.
    ended = (datetime.date.fromisoformat(today) - datetime.timedelta(days=90)).isoformat()
    models = [model for service in SERVICES for model in candidates(service, litellm, genai, dev, ended)]
    with tempfile.TemporaryDirectory() as directory:
        costs = {f"of-{one.service}/{one.name}": {"litellm_provider": "", **token_costs(one)} for one in models}
        source = Path(directory, "costs.json")
        source.write_text(json.dumps(costs))
        add_prices(args.portolan, models, source, [f"of-{one.service}" for one in models], "--allow-zero")
    problems = [problem for one in models for problem in altered_rates(one)]
    if undecided := reconcile(args.portolan, models, genai, args.genai):
        problems += [f"The sources differ. Add these rows to {CHOICES.name}, each with its choice:", *undecided]
    if problems:
        sys.exit("\n".join(problems))
    rest = [one for one in models if not one.entry and not one.price and SERVICES[one.service][1]]
    add_prices(args.portolan, rest, args.genai, [SERVICES[one.service][1] for one in rest])
    add_limits(models)

    names = defaultdict(list)
    for model in models:
        if columns := facts(model):
            names[model.service, columns].append(model.name)
    lines = [
        "# Generated by deploy/package/catalogue.py. Columns: service, names, operations, capabilities, `old` if",
        "# retired, context, output cap, tokens per second of audio, regional rates in thousandths, price.",
        f"# date: {today}",
        f"# credit: {CREDIT}",
        f"# versions: {args.versions}",
        *(f"{service}\t{' '.join(same)}\t{columns}" for (service, columns), same in names.items()),
    ]
    OUTPUT.write_text("\n".join(lines) + "\n")
    print(f"{sum(map(len, names.values()))} of {len(models)} models have a price and a bound")


if __name__ == "__main__":
    main()
