"""A tool loop with the OpenAI Agents SDK. Usage: openai_agents.py MODEL PROMPT"""

import sys
from pathlib import Path

from agents import Agent, ModelSettings, Runner, function_tool
from openai.types.shared import Reasoning


def read_file(file_path: str) -> str:
    """Reads a file of the working directory."""
    return Path(Path(file_path).name).read_text()


model, prompt = sys.argv[1:]
agent = Agent(
    name="Reader",
    model=model,
    model_settings=ModelSettings(reasoning=Reasoning(effort="medium")),
    tools=[function_tool(read_file)],
)
print(Runner.run_sync(agent, prompt).final_output)
