"""Follows one page from top to bottom, on machines that have only what the page presumes."""

import contextlib
import os
import sys
import textwrap
import time
from dataclasses import dataclass
from pathlib import Path

from processes import ROOT, Failure

from guides import shadows
from guides.blocks import Block, Command, read_blocks
from guides.machines import ADMIN_ADDRESS, CHECKOUT, SHARED, SYSTEM_PATH, Machine, Network
from guides.pages import Page
from guides.session import Session

WORK = ROOT / "target/guide-test"
ETCD_VERSION = "3.7.3"
COMMAND_TIMEOUT_S = 240
SLOW_COMMAND_TIMEOUT_S = 4 * 3600
STAND_INS = CHECKOUT / "scripts/guides/stand-ins"


@dataclass(frozen=True)
class Setup:
    # The given binaries, by the names of their programs.
    binaries: dict[str, Path]
    # The Debian packages for the stand-in of apt-get.
    packages: Path
    # With --slow, the target directory of the real Cargo, which is empty at first.
    target: Path | None


def boot(network: Network, address: str, page: Page, setup: Setup) -> Machine:
    oracle = CHECKOUT / "target/oracle"
    env = {"HOME": "/root", "LANG": "C.UTF-8", "PYTHON": sys.executable, "PYTHONDONTWRITEBYTECODE": "1"}
    path, binds = [str(STAND_INS), SYSTEM_PATH], {}
    if page.is_in_clone and setup.target:
        kept = ("HOME", "CARGO_HOME", "RUSTUP_HOME", "RUSTUP_TOOLCHAIN")
        env |= {name: os.environ[name] for name in kept if name in os.environ} | {"CARGO_NET_OFFLINE": "true"}
        path = [f"{os.environ.get('CARGO_HOME', env['HOME'] + '/.cargo')}/bin", os.environ["PATH"]]
        binds[CHECKOUT / "target"] = setup.target
    elif not page.is_in_clone and not page.members:
        path.insert(0, str(SHARED / "built"))
    if page.has_etcdctl:
        path.insert(0, str(oracle / ETCD_VERSION))
    binds |= {oracle: ROOT / "target/oracle", SHARED / "packages": setup.packages}
    binds |= {SHARED / "built" / name: binary for name, binary in setup.binaries.items()}
    machine = Machine(network, address, {**env, "PATH": ":".join(path)}, binds)
    shadows.remove_shadows(machine)
    return machine


def reason_to_omit(block: Block, setup: Setup) -> str:
    if "slow" in block.markers and not setup.target:
        return "it is slow"
    if any("cargo sim" in command.text for command in block.commands):
        return "" if setup.target or "sim" in setup.binaries else "no simulator was given"
    return block.reason_to_skip


def run_block(block: Block, session: Session, network: Network) -> None:
    for command in block.commands:
        session.run(command, block.markers)
    for machine in network.machines:
        shadows.check_machine(block.place, machine)


def run_steps(steps: str, session: Session) -> None:
    """Runs commands of pages.py."""
    if steps:
        (block,) = read_blocks("", f"```sh\n{textwrap.dedent(steps)}\n```")
        for command in block.commands:
            session.run(Command("scripts/guides/pages.py", command.text), set())


def follow(page: Page, setup: Setup, network: Network) -> None:
    blocks = read_blocks(page.file, (ROOT / page.file).read_text())
    if missing := {*page.before, page.stops_server_at} - {None, *(block.heading for block in blocks)}:
        raise Failure(f"{page.file} has no block under the headings {missing}; update scripts/guides/pages.py")
    admin, *_ = [boot(network, address, page, setup) for address in (ADMIN_ADDRESS, *page.members)]
    timeout_s = SLOW_COMMAND_TIMEOUT_S if page.is_in_clone and setup.target else COMMAND_TIMEOUT_S
    before = dict(page.before)
    with contextlib.closing(Session(admin, str(CHECKOUT) if page.is_in_clone else "/tmp", timeout_s)) as session:
        if page.needs_server:
            session.run(Command("scripts/guides/reader.py", "evenkeel --data-dir /tmp/member"), {"server"})
        run_steps(page.before_slow if setup.target else "", session)
        for block in blocks:
            if block.heading == page.stops_server_at:
                session.stop_server()
            run_steps(before.pop(block.heading, ""), session)
            if reason := reason_to_omit(block, setup):
                print(f"{block.place}: not run: {reason}")
                continue
            began = time.monotonic()
            run_block(block, session, network)
            print(f"{block.place}: ok, {time.monotonic() - began:.1f} s")
        run_steps(page.after, session)
