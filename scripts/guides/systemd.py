"""Stands in for `systemctl` and `systemd-run` on a machine that has not booted. The first argument chooses one.

A service runs its unit's ExecStart with the unit's user, environment, environment files and directories, and under
ProtectHome and ProtectSystem. It is never restarted, and has no other restrictions. A timer never fires.
scripts/package-test runs the package's units under the real systemd.
"""

import argparse
import os
import pwd
import re
import select
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

UNIT_DIRECTORIES = ("/etc/systemd/system", "/lib/systemd/system")
STATE = Path("/run/services")
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
POLL_INTERVAL_S = 0.05

Unit = dict[str, list[str]]


def assignments(file: Path) -> list[tuple[str, str]]:
    return re.findall(r"^(\w+)=(.*)", file.read_text().replace("\\\n", " "), re.MULTILINE)


def load(name: str) -> Unit:
    for file in (Path(directory, name) for directory in UNIT_DIRECTORIES):
        if file.exists():
            unit: Unit = {}
            for key, value in assignments(file):
                unit.setdefault(key, []).append(value.replace("%H", socket.gethostname()))
            return unit
    sys.exit(f"Unit {name} not found.")


def setting(unit: Unit, key: str, default: str = "") -> str:
    return unit.get(key, [default])[-1]


def environment(unit: Unit) -> dict[str, str]:
    env = {"PATH": PATH}
    for line in unit.get("Environment", []):
        env.update(word.partition("=")[::2] for word in shlex.split(line))
    for name in unit.get("EnvironmentFile", []):
        file = Path(name.removeprefix("-"))
        if file.exists() or not name.startswith("-"):
            env.update((key, " ".join(shlex.split(value))) for key, value in assignments(file))
    return env


def command_line(unit: Unit, env: dict[str, str]) -> list[str]:
    """`$NAME` is split into words, and `${NAME}` is not."""
    words: list[str] = []
    for word in shlex.split(setting(unit, "ExecStart")):
        if re.fullmatch(r"\$\w+", word):
            words += shlex.split(env.get(word[1:], ""))
        else:
            words.append(re.sub(r"\$\{(\w+)\}", lambda name: env.get(name[1], ""), word))
    return words


def confinement(unit: Unit, user: pwd.struct_passwd) -> list[str]:
    steps = []
    if setting(unit, "ProtectHome") in ("yes", "true"):
        steps += [f"mount -t tmpfs -o ro,mode=0 tmpfs {directory}" for directory in ("/root", "/home")]
    if setting(unit, "ProtectSystem") == "full":
        steps += [f"mount --bind -o ro {directory} {directory}" for directory in ("/usr", "/etc")]
    steps.append(f'exec setpriv --reuid {user.pw_uid} --regid {user.pw_gid} --init-groups "$@"')
    return ["unshare", "--mount", "sh", "-c", " && ".join(steps), "sh"]


def process_of(name: str) -> int | None:
    """Returns the ID of the service's process if it is running."""
    try:
        pid = int((STATE / f"{name}.pid").read_text())
        fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    except FileNotFoundError, ProcessLookupError:
        return None
    # The main thread is a zombie from its own exit on, while other threads may still hold the files and ports.
    state, threads = fields[0], int(fields[17])
    return None if state == "Z" and threads == 1 else pid


def start(name: str, unit: Unit, is_blocking: bool = True) -> None:
    if name.endswith(".timer"):
        load(name.removesuffix(".timer") + ".service")
        return
    if process_of(name) is not None:
        return
    user, env, kind = pwd.getpwnam(setting(unit, "User", "root")), environment(unit), setting(unit, "Type")
    if state := setting(unit, "StateDirectory"):
        Path("/var/lib", state).mkdir(exist_ok=True)
        shutil.chown(Path("/var/lib", state), user.pw_uid, user.pw_gid)
    notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    if awaits_notification := kind == "notify" and is_blocking:
        notifications.bind(f"\0{name}")
        env["NOTIFY_SOCKET"] = f"@{name}"
    STATE.mkdir(exist_ok=True)
    log_file = STATE / f"{name}.log"
    with log_file.open("ab") as log:
        service = subprocess.Popen(
            [*confinement(unit, user), *command_line(unit, env)],
            cwd=setting(unit, "WorkingDirectory", "/"),
            env=env,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    (STATE / f"{name}.pid").write_text(str(service.pid))
    has_failed = kind == "oneshot" and is_blocking and service.wait() != 0
    if has_failed or (awaits_notification and not becomes_ready(service, notifications)):
        sys.exit(f"Job for {name} failed:\n{log_file.read_text()}")


def becomes_ready(service: subprocess.Popen[bytes], notifications: socket.socket) -> bool:
    while service.poll() is None:
        has_message = select.select([notifications], [], [], POLL_INTERVAL_S)[0]
        if has_message and b"READY=1" in notifications.recv(4096).split():
            return True
    return False


def stop(name: str) -> None:
    if (pid := process_of(name)) is not None:
        os.kill(pid, signal.SIGTERM)
        while process_of(name) is not None:
            time.sleep(POLL_INTERVAL_S)
    else:
        load(name)


def systemctl(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser("systemctl", allow_abbrev=False)
    verbs = ["start", "stop", "restart", "try-restart", "enable", "disable", "is-active", "daemon-reload"]
    parser.add_argument("verb", choices=verbs)
    parser.add_argument("units", nargs="*")
    parser.add_argument("--now", action="store_true")
    parser.add_argument("--no-block", action="store_true")
    options = parser.parse_intermixed_args(arguments)
    for name in (name if "." in name else f"{name}.service" for name in options.units):
        verb, is_active = options.verb, process_of(name) is not None
        if verb in ("enable", "disable"):
            if "WantedBy" not in load(name):
                sys.exit(f"{name} has no installation config.")
            verb = {"enable": "start", "disable": "stop"}[verb] if options.now else verb
        if verb == "is-active" and not is_active:
            sys.exit(f"{name} is inactive.")
        if verb in ("stop", "restart", "try-restart"):
            stop(name)
        if verb in ("start", "restart") or (verb == "try-restart" and is_active):
            start(name, load(name), not options.no_block)


def systemd_run(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser("systemd-run", allow_abbrev=False)
    parser.add_argument("--unit", required=True)
    parser.add_argument("--service-type", choices=["simple", "notify", "oneshot"], default="simple")
    parser.add_argument("--same-dir", action="store_true")
    parser.add_argument("--collect", action="store_true")
    parser.add_argument("command", nargs=argparse.REMAINDER)
    options = parser.parse_args(arguments)
    unit = {
        "Type": [options.service_type],
        "ExecStart": [shlex.join(options.command)],
        "WorkingDirectory": [os.getcwd() if options.same_dir else "/"],
    }
    start(f"{options.unit}.service", unit)


if __name__ == "__main__":
    {"systemctl": systemctl, "systemd-run": systemd_run}[sys.argv[1]](sys.argv[2:])
