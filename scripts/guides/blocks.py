"""Reads the code blocks of a Markdown page as commands and their shown output. It runs none of them."""

import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field

from processes import Failure

MARKERS = {"server", "interrupt", "fails", "slow"}
FENCE = re.compile(r"( *)(`{3,}|~{3,})(.*)")


@dataclass
class Command:
    place: str
    text: str
    # None means that the page shows no output, so any output is accepted.
    shown: list[str] | None = None


@dataclass
class Block:
    place: str
    heading: str
    language: str
    markers: set[str]
    reason_to_skip: str
    # Each line has its place in the page.
    lines: list[tuple[str, str]] = field(default_factory=list)
    commands: list[Command] = field(default_factory=list)


def fenced_blocks(name: str, page: str) -> Iterator[Block]:
    heading, lines = "", ((f"{name}:{number}", line) for number, line in enumerate(page.splitlines(), 1))
    for place, line in lines:
        if line.startswith("#"):
            heading = line.lstrip("# ")
        elif opening := FENCE.fullmatch(line):
            indent, fence, info = opening.groups()
            words, _, reason = info.partition(" skip:")
            language, *markers = words.split() or [""]
            block = Block(place, heading, language, set(markers), reason.strip())
            for inner_place, inner in lines:
                if inner.strip() == fence:
                    break
                block.lines.append((inner_place, inner.removeprefix(indent)))
            else:
                raise Failure(f"{place}: the block has no end")
            if " skip:" in info and not block.reason_to_skip:
                raise Failure(f"{place}: write a reason after `skip:`")
            yield block


def is_complete(text: str) -> bool:
    """An unfinished here-document gives only a warning, and a final backslash gives nothing."""
    result = subprocess.run(["bash", "-n"], input=text, capture_output=True, text=True, check=False)
    return result.returncode == 0 and not result.stderr and not text.endswith("\\")


def commands_of(block: Block) -> list[Command]:
    commands: list[Command] = []
    lines = iter(block.lines)
    for place, line in lines:
        if block.language == "console" and not line.startswith("$ "):
            if not commands or commands[-1].shown is None:
                raise Failure(f"{place}: a `console` block must start with `$ `")
            commands[-1].shown.append(line)
        elif line.strip() and not line.startswith("#"):
            text = line.removeprefix("$ ")
            while not is_complete(text):
                if (following := next(lines, None)) is None:
                    raise Failure(f"{place}: the command has a syntax error")
                text += "\n" + following[1]
            commands.append(Command(place, text, [] if block.language == "console" else None))
    if not commands:
        raise Failure(f"{block.place}: the block has no command")
    return commands


def read_blocks(name: str, page: str) -> list[Block]:
    """Returns the command blocks and the skipped blocks. Any other block is an error, so that none goes untested."""
    blocks: list[Block] = []
    for block in fenced_blocks(name, page):
        if unknown := block.markers - MARKERS:
            raise Failure(f"{block.place}: {sorted(unknown)} is not one of the markers {sorted(MARKERS)}")
        if block.reason_to_skip:
            blocks.append(block)
        elif block.language in ("sh", "console"):
            block.commands = commands_of(block)
            blocks.append(block)
        else:
            raise Failure(f"{block.place}: make this block `sh` or `console`, or add `skip: REASON`")
    return blocks


def matches(shown: list[str], output: str) -> bool:
    """`…` stands for any text within a line, or on a line of its own for any number of lines."""

    def pattern(line: str) -> str:
        return r"(?:.*\n)*" if line.strip() == "…" else ".*".join(map(re.escape, line.split("…"))) + r"\n"

    def trimmed(text: str) -> list[str]:
        return [line.rstrip() for line in text.strip("\n").splitlines()]

    expected = "".join(map(pattern, trimmed("\n".join(shown))))
    return re.fullmatch(expected, "".join(f"{line}\n" for line in trimmed(output))) is not None
