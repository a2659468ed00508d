"""A reader's terminal: one bash process that runs a page's commands in order, and checks their results."""

import contextlib
import itertools
import os
import select
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import IO

from processes import Failure, call, kill_group, wait

from guides.blocks import Command, matches
from guides.machines import SHARED, Machine

COMMANDS = SHARED / "commands"
CLIENT_PORT = 2379
OUTPUT_LINES_MAX = 40
POLL_INTERVAL_S = 0.1


class Session:
    numbers = itertools.count()

    def __init__(self, machine: Machine, directory: str, timeout_s: float) -> None:
        self.files, self.timeout_s = machine.path(COMMANDS), timeout_s
        self.server: int | None = None
        self.number = 0
        self.shell = subprocess.Popen(
            machine.command("bash"), stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, start_new_session=True
        )
        assert self.shell.stdin and self.shell.stdout
        self.requests: IO[str] = self.shell.stdin
        self.replies: IO[str] = self.shell.stdout
        self.ask(f"set -eo pipefail; shopt -s inherit_errexit; cd {directory}; echo 0")

    def close(self) -> None:
        self.stop_server()
        kill_group(self.shell.pid)
        self.shell.wait()

    def ask(self, line: str) -> int:
        """Runs a line that prints a number. A failing command ends the shell, and so the session."""
        print(line, file=self.requests, flush=True)
        deadline = time.monotonic() + self.timeout_s
        # Background jobs keep the pipe open, so its end does not show that the shell has exited.
        while self.shell.poll() is None and not select.select([self.replies], [], [], POLL_INTERVAL_S)[0]:
            if time.monotonic() > deadline:
                raise Failure(f"it did not end within {self.timeout_s} s")
        if self.shell.poll() is None and (reply := self.replies.readline()):
            return int(reply)
        raise Failure(f"it exited with code {self.shell.wait()}")

    def output(self, *streams: str) -> str:
        files = (self.files / f"{self.number}.{stream}" for stream in streams)
        return "".join(file.read_text(errors="replace") for file in files if file.exists())

    def start_job(self, line: str) -> int:
        """With job control, the job gets a process group and does not ignore Ctrl-C."""
        return self.ask(f"set -m; ({line}) & set +m; echo $!")

    def wait_for_job(self, job: int, is_ready: Callable[[], bool]) -> None:
        deadline = time.monotonic() + self.timeout_s
        while True:
            with contextlib.suppress(OSError):
                if is_ready():
                    return
            if not Path(f"/proc/{job}").exists():
                raise Failure("it exited, but should keep running")
            if time.monotonic() > deadline:
                raise Failure(f"it was not ready within {self.timeout_s} s")
            time.sleep(POLL_INTERVAL_S)

    def stop_server(self) -> None:
        if self.server:
            job, self.server = self.server, None
            interrupt(job)

    def execute(self, command: Command, markers: set[str]) -> None:
        self.number = next(self.numbers)
        (self.files / f"{self.number}.sh").write_text(command.text + "\n")
        stem = COMMANDS / str(self.number)
        line = f"source {stem}.sh >{stem}.out 2>{stem}.err </dev/null"
        streams = ("out", "err") if "fails" in markers else ("out",)

        def is_as_shown() -> bool:
            return command.shown is None or matches(command.shown, self.output(*streams))

        if "server" in markers:
            self.stop_server()
            self.server = self.start_job(line)
            self.wait_for_job(self.server, lambda: call(CLIENT_PORT, "/health")["health"] == "true")
        elif "interrupt" in markers:
            job = self.start_job(line)
            self.wait_for_job(job, is_as_shown)
            interrupt(job)
        elif "fails" in markers:
            # The programs report a wrong flag with another code.
            if (code := self.ask(f"set +e; (set -e; {line}); echo $?; set -e")) != 1:
                raise Failure(f"it exited with code {code} instead of 1")
        else:
            self.ask(f"{line}; echo 0")
        if not is_as_shown():
            raise Failure("its output differs from the page's:\n" + "\n".join(command.shown or ["(nothing)"]))

    def run(self, command: Command, markers: set[str]) -> None:
        try:
            self.execute(command, markers)
        except Failure as failure:
            output = "\n".join(self.output("out", "err").splitlines()[-OUTPUT_LINES_MAX:])
            raise Failure(f"{command.place}: {command.text}\n{failure}\nIts output ends with:\n{output}") from None


def interrupt(job: int) -> None:
    """Presses Ctrl-C, and waits for the prompt."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(job, signal.SIGINT)
    wait("the interrupted command has ended", lambda: not Path(f"/proc/{job}").exists())
