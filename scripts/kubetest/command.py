"""Argument parsing and error handling that the Kubernetes test commands share."""

import argparse
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from http.client import HTTPException
from pathlib import Path
from typing import NoReturn

from processes import Failure


def parser_for(description: str) -> argparse.ArgumentParser:
    return argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)


def executable(text: str) -> Path:
    if not (os.path.isfile(text) and os.access(text, os.X_OK)):
        raise argparse.ArgumentTypeError(f"{text} is not an executable file")
    return Path(text).resolve()


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text} is less than 1")
    return int(text)


def run_and_exit(test: Callable[[], None], logs: Path) -> NoReturn:
    """Runs `test`. A signal becomes an exception, so that every `Run` ends its processes."""
    signals = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)

    def interrupt(number: int, _frame: object) -> None:
        # A second signal must not interrupt the cleanup.
        for other in signals:
            signal.signal(other, signal.SIG_IGN)
        sys.exit(f"Stopped by {signal.Signals(number).name}")

    for number in signals:
        signal.signal(number, interrupt)
    os.environ["no_proxy"] = os.environ["NO_PROXY"] = "127.0.0.1,localhost"
    try:
        test()
    except subprocess.CalledProcessError as error:
        sys.exit(f"FAILED: {error}\n{error.stderr}")
    except (Failure, OSError, HTTPException) as error:
        sys.exit(f"FAILED: {error}\nThe logs are in {logs}")
    sys.exit(0)
