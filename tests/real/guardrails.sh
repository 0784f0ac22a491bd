#!/usr/bin/env bash
# Guardrails and system prompts in a mesh, with the vendors' Python SDKs, Presidio and LiteLLM's message types. All servers
# listen on free loopback ports.
# shellcheck source=tests/real/peers/lib.sh
source "$(dirname "$0")/peers/lib.sh"
find_portolan
cd "$repository"

CONSTRAINTS=clients venv guardrails presidio-analyzer==2.2.366 openai anthropic google-genai litellm faker==37.12.0
# PyPI does not have spaCy's models.
model=$REAL_HOME/spacy-model
if [ ! -d "$model/en_core_web_sm" ]; then
    command -v micromamba >/dev/null || die "install micromamba, or put spaCy's package en_core_web_sm into $model"
    micromamba create --yes --quiet --prefix "$model" --no-deps --override-channels -c conda-forge spacy-model-en_core_web_sm=3.8.0
fi
# `guardrails.sh accuracy` measures the built-in detectors instead.
offline PYTHONPATH="$model" OMP_NUM_THREADS=1 \
    "$REAL_HOME/venv-guardrails/bin/python" "tests/real/guardrails/${1:-acceptance}.py" "$PORTOLAN"
