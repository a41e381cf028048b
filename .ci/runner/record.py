"""The file `test-steps.tsv`, with a line for each run of a step: name, commit, result and seconds."""

import subprocess

from runner.step import HOME, ROOT, Step

FILE = HOME / "test-steps.tsv"


def git(*arguments: str) -> str:
    """The output of git, or "unknown" if it fails, as it does in a source archive."""
    done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True, check=False)
    return "unknown" if done.returncode else done.stdout.strip()


def append(step: Step, commit: str) -> None:
    """Record the result of a step."""
    HOME.mkdir(parents=True, exist_ok=True)
    with FILE.open("a") as file:
        file.write(f"{step.name}\t{commit}\t{step.result}\t{step.seconds:.0f}\n")


def last_runs() -> dict[str, str]:
    """A description of the last run of each step."""
    lines = FILE.read_text().splitlines() if FILE.exists() else []
    # A run that was killed can have left a part of a line.
    rows = {row[0]: row for row in (line.split("\t") for line in lines) if len(row) == 4}
    runs = {}
    for name, commit, result, seconds in rows.values():
        later = git("rev-list", "--count", f"{commit}..HEAD")
        runs[name] = f"{result} in {seconds} s at {commit}, commits since: {later}"
    return runs
