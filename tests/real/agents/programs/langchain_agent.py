"""A tool loop with LangChain. Usage: langchain_agent.py responses|chat MODEL PROMPT"""

import sys
from pathlib import Path

from langchain.agents import create_agent
from langchain_openai import ChatOpenAI


def read_file(file_path: str) -> str:
    """Reads a file of the working directory."""
    return Path(Path(file_path).name).read_text()


api, model, prompt = sys.argv[1:]
llm = ChatOpenAI(model=model, reasoning_effort="medium", use_responses_api=api == "responses")
agent = create_agent(llm, tools=[read_file])
print(agent.invoke({"messages": [{"role": "user", "content": prompt}]})["messages"][-1].text)
