"""Finds the files that hide a program or a unit of the Debian package, because the PATH or systemd prefers them."""

import re

from processes import ROOT, Failure

from guides.blocks import fenced_blocks
from guides.machines import Machine

# The package has a program and a service of each of these names.
NAMES = sorted(unit.stem for unit in (ROOT / "server/package/debian").glob("*.service"))
PROGRAM_DIRECTORIES = ("/usr/local/sbin", "/usr/local/bin", "/usr/sbin")
UNIT_DIRECTORIES = ("/etc/systemd/system", "/run/systemd/system", "/usr/local/lib/systemd/system")
SHADOWS = [f"{directory}/{name}" for directory in PROGRAM_DIRECTORIES for name in NAMES]
SHADOWS += [f"{directory}/{name}.service" for directory in UNIT_DIRECTORIES for name in NAMES]


def remove_shadows(machine: Machine) -> None:
    """Removes those that the machine has inherited from the host."""
    for path in SHADOWS:
        machine.path(path).unlink(missing_ok=True)


def check_machine(place: str, machine: Machine) -> None:
    for path in SHADOWS:
        if machine.path(path).exists() or machine.path(path).is_symlink():
            raise Failure(f"{place}: {path} on {machine.address} hides a file of the package; choose another name")


def check_text(name: str, page: str) -> None:
    """Checks the commands that no test runs, too. Only `mv` and `rm` may name such a file, as their first argument."""
    pattern = re.compile(rf"(?<!\bmv )(?<!\brm )({'|'.join(map(re.escape, SHADOWS))})(?![\w.-])")
    for block in fenced_blocks(name, page):
        for place, line in block.lines:
            if found := pattern.search(line):
                raise Failure(f"{place}: {found[1]} hides a file of the package; choose another name")
