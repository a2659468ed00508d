"""Checks that the test accepts correct blocks, and names the line of each kind of broken block."""

import contextlib

from processes import Failure

from guides import shadows
from guides.blocks import read_blocks
from guides.machines import ADMIN_ADDRESS, Machine, Network
from guides.pages import Page
from guides.reader import COMMAND_TIMEOUT_S, Setup, boot, run_block
from guides.session import Session

# Each case has the text after the opening fence, and the start and a part of the expected message.
BROKEN = [
    ("sh\nevenkeel --no-such-flag", "page:2", "exited with code 2"),
    ("sh server\nevenkeel --no-such-flag", "page:2", "should keep running"),
    ("sh fails\nevenkeel --no-such-flag", "page:2", "code 2 instead of 1"),
    ("sh fails\ntrue", "page:2", "code 0 instead of 1"),
    ("sh\ntrue\nfalse\ntrue", "page:3", "exited with code 1"),
    ("sh\nfalse | cat\ntrue", "page:2", "exited with code 1"),
    ("sh\nfalse && true\ntrue", "page:2", "exited with code 1"),
    ("sh\nfor n in 1 2; do\n  false\n  true\ndone", "page:2", "exited with code 1"),
    ("sh\n(sleep infinity; true) &\nfalse", "page:3", "exited with code 1"),
    ("sh\nkey=$(false; true)", "page:2", "exited with code 1"),
    ("sh\nif true; then", "page:2", "syntax error"),
    ("sh\nsystemctl start missing", "page:2", "not found"),
    ("sh\ncargo run --relase -p evenkeel", "page:2", "does not know"),
    ("console\n$ echo one\ntwo", "page:2", "output differs"),
    ("console\n$ seq 2\n1", "page:2", "output differs"),
    ("console\n$ seq 2\n…\n2\n…\n1", "page:2", "output differs"),
    ("console\n$ seq 2\n1…2", "page:2", "output differs"),
    ("console\n$ echo one", "page:2", "output differs"),
    ("console interrupt\n$ echo one\ntwo", "page:2", "should keep running"),
    ("bash\ntrue", "page:1", "make this block"),
    ("sh slwo\ntrue", "page:1", "not one of the markers"),
    ("sh skip:\ntrue", "page:1", "write a reason"),
    ("sh\ncat >/etc/systemd/system/evenkeel-backup.service </dev/null", "page:2", "hides a file"),
    # This case is the last, because its file stays.
    ("sh\ncd /usr/local/sbin\ntouch evenkeel-backup", "page:1", "hides a file"),
]
CORRECT = [
    "sh\nword=one\ncat <<END | grep \\\n  one\n$word\nEND",
    "console\n$ seq 9 12\n9\n…\n1…\n$ true",
    "console fails\n$ echo problem >&2; false\nproblem",
    "console interrupt\n$ echo one; sleep infinity\none",
    "sh\nls /etc/systemd/system/evenkeel.service.d || true",
]


def failure_of(text: str, machine: Machine, network: Network) -> str:
    page = f"```{text}\n```"
    try:
        shadows.check_text("page", page)
        with contextlib.closing(Session(machine, "/tmp", COMMAND_TIMEOUT_S)) as session:
            for block in read_blocks("page", page):
                run_block(block, session, network)
    except Failure as failure:
        return str(failure)
    return ""


def self_test(setup: Setup, network: Network) -> None:
    machine = boot(network, ADMIN_ADDRESS, Page("page"), setup)
    for text in CORRECT:
        if failure := failure_of(text, machine, network):
            raise Failure(f"a correct block was rejected: {failure}")
    for text, place, problem in BROKEN:
        failure = failure_of(text, machine, network)
        if not (failure.startswith(f"{place}:") and problem in failure):
            raise Failure(f"the block {text!r} must fail at {place} with {problem!r}, but gave {failure!r}")
    print(f"self-test: ok, {len(BROKEN)} broken blocks were rejected")
