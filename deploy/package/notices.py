"""Prints the licences of the third-party code and data in the executable. Run it in the workspace."""

import json
import subprocess
from collections import defaultdict
from pathlib import Path

PREFIXES = ("license", "licence", "copying", "copyright", "notice", "unlicense")
RULE = "=" * 100


def run(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def licence_texts(directory: Path) -> list[str]:
    """Reads the licence files of a crate, with those of the C libraries that it bundles."""
    files = sorted(path for path in directory.rglob("*") if path.is_file() and path.suffix != ".rs")
    texts = (path.read_text("utf-8", "replace") for path in files if path.name.lower().startswith(PREFIXES))
    return list(dict.fromkeys(text.strip() for text in texts))


def main() -> None:
    tree = run("cargo", "tree", "--locked", "-p", "portolan", "-e", "normal,no-proc-macro", "--prefix", "none")
    linked = {" ".join(line.split()[:2]) for line in tree.splitlines()}
    host = run("rustc", "--print", "host-tuple").strip()
    metadata = json.loads(run("cargo", "metadata", "--locked", "--format-version", "1", "--filter-platform", host))
    users: dict[str, list[str]] = defaultdict(list)
    print("Portolan contains these Rust crates. The texts of their licences follow the list.\n")
    for package in metadata["packages"]:
        name = f"{package['name']} v{package['version']}"
        if package["source"] and name in linked:
            print(f"{name}: {package['license']}")
            for text in licence_texts(Path(package["manifest_path"]).parent):
                users[text].append(name)
    for text in licence_texts(Path(metadata["workspace_root"]) / "shared/tokens/vocabularies"):
        users[text].append("the vocabularies of tiktoken")
    facts = Path(metadata["workspace_root"], "central/core/src/model_facts/models.tsv").read_text().splitlines()
    print(*(line.replace("# credit", "The model catalogue") for line in facts if line.startswith("# credit")))
    for text, names in users.items():
        print(f"\n{RULE}\n{', '.join(names)}\n{RULE}\n\n{text}")


if __name__ == "__main__":
    main()
