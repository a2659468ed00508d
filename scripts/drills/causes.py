"""What brings each alert about. Up to its `yield` a cause does the harm; after it, what an operator would do.

Only processes, files, sockets and calls are touched, never a metric.
"""

import contextlib
import mmap
import os
import secrets
import signal
import subprocess
import urllib.request

from cluster import LEASES_MAX, QUOTA_BYTES, repeated
from processes import program, wait

CAUSES = {}
CANNOT_FIRE = {"etcdDatabaseHighFragmentationRatio": "there are no free pages: the size in use is the whole size"}


def cause(*alerts):
    def register(function):
        CAUSES[function.__name__.replace("_", "-")] = contextlib.contextmanager(function), alerts

    return register


@cause("etcdMembersDown")
def member_frozen(cluster):
    member = cluster.follower()
    member.process.send_signal(signal.SIGSTOP)
    yield
    member.process.send_signal(signal.SIGCONT)


@cause("etcdNoLeader", "EvenkeelPeerUnreachable", "EvenkeelChecksUndecided")
def network_cut(cluster):
    """Prometheus still reaches all: only the members' own counts can tell."""
    cluster.network.is_cut = True
    yield
    cluster.network.is_cut = False


@cause("EvenkeelLinkRelayed")
def link_cut(cluster):
    pair = cluster.members[1:]
    ids = [cluster.clients[member]("Status").header.member_id for member in reversed(pair)]
    cluster.network.cut_senders = {member.peer_port: sender for member, sender in zip(pair, ids)}
    yield
    cluster.network.cut_senders = {}


@cause("etcdInsufficientMembers", "etcdHighNumberOfFailedProposals", "etcdHighNumberOfFailedGRPCRequests")
def majority_killed(cluster):
    for member in cluster.members[1:]:
        member.kill()
    # A put fails after 7 s, and more than five a second have to.
    with repeated(lambda: cluster.call("Put", key=b"usual"), 0.1, clients=100):
        yield
        for member in cluster.members[1:]:
            member.start()


@cause("etcdHighNumberOfLeaderChanges")
def leadership_moves(cluster):
    def move():
        target = cluster.clients[cluster.follower()]("Status").header.member_id
        cluster.clients[cluster.leader()]("MoveLeader", targetID=target)

    with repeated(move, 1):
        yield


@cause("etcdMemberCommunicationSlow", "etcdGRPCRequestsSlow")
def network_slow(cluster):
    cluster.network.delay_s = 0.15
    yield
    cluster.network.delay_s = 0


@cause("etcdHighFsyncDurations", "etcdHighCommitDurations")
def disk_slow(cluster):
    switch = cluster.follower().env["SLOW_SYNC"]
    switch.touch()
    yield
    switch.unlink()


@cause("etcdExcessiveDatabaseGrowth", "etcdDatabaseQuotaLowSpace", "EvenkeelAlarmActive")
def quota_used_up(cluster):
    with repeated(lambda: cluster.call("Put", key=b"large", value=bytes(QUOTA_BYTES // 64)), 0.2):
        yield
    cluster.forget(b"large")
    for alarm in cluster.call("Alarm", action="GET").alarms:
        cluster.call("Alarm", action="DEACTIVATE", memberID=alarm.memberID, alarm=alarm.alarm)


@cause("EvenkeelDiskFull", "EvenkeelLogFull")
def disk_full(cluster):
    def fill():
        if not member.metrics()["evenkeel_log_full"]:
            cluster.call("Put", key=b"large", value=bytes(1 << 20))
            cluster.forget(b"large")

    member = cluster.follower()
    member.env["FULL_DISK"].touch()
    with repeated(fill, 0.05):
        yield
    member.env["FULL_DISK"].unlink()


def damage(cluster, member):
    """Stores a value, and changes a byte of it in the member's log."""
    value = secrets.token_hex().encode()
    cluster.clients[member]("Put", key=b"precious", value=value)
    # Behind two checkpoints, so that it is an old value that rots and not the end of the log.
    checkpoints = "evenkeel_checkpoint_duration_seconds_count"
    before = member.metrics()[checkpoints]
    with repeated(lambda: cluster.call("Put", key=b"usual"), 0.02):
        wait("two checkpoints", lambda: before + 2 <= member.metrics()[checkpoints])
    for path in member.data.glob("member/wal/*.seg"):
        with open(path, "r+b") as file, mmap.mmap(file.fileno(), 0) as segment:
            while 0 <= (at := segment.find(value)):
                segment[at] ^= 1


@cause("EvenkeelMemberRepaired")
def value_rots(cluster):
    damage(cluster, cluster.follower())
    yield


@cause("EvenkeelMemberDamaged")
def value_rots_without_repair(cluster):
    member = cluster.follower()
    member.stop()
    member.start("--auto-repair=false")
    member.wait_ready()
    damage(cluster, member)
    yield
    member.stop()
    member.start()
    wait(f"{member.name} has repaired itself", lambda: member.metrics()["evenkeel_repairs_total"])


@cause("EvenkeelIncarnationMismatch")
def mounts_missing(cluster):
    """After a power cut, a majority starts on empty directories and bootstraps again."""
    intact, *others = cluster.members
    for member in cluster.members:
        member.kill()
    for member in others:
        member.data.rename(member.data.with_suffix(".unmounted"))
        member.start()
    for member in others:
        member.wait_ready()
    intact.start()
    yield
    for member in others:
        member.kill()
        member.data.rename(member.data.with_suffix(".mistaken"))
        member.data.with_suffix(".unmounted").rename(member.data)
    for member in others:
        member.start()


@cause("EvenkeelLimitNear", "EvenkeelLimitReached")
def leases_leak(cluster):
    leases = []
    with repeated(lambda: leases.append(cluster.call("LeaseGrant", TTL=3600).ID), 5 / LEASES_MAX):
        yield
    for lease in leases:
        cluster.call("LeaseRevoke", ID=lease)


@cause("EvenkeelHealthFailing")
def reads_hang(cluster):
    member, *others = cluster.members
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    for other in others:
        other.process.send_signal(signal.SIGSTOP)
    with repeated(lambda: direct.open(f"http://{member.address}/health", timeout=0.2), 0.1):
        yield
    for other in others:
        other.process.send_signal(signal.SIGCONT)


@cause("EvenkeelAuditRecordsLost")
def audit_log_unread(cluster):
    member = cluster.follower()
    pipe = member.data.with_suffix(".audit")
    os.mkfifo(pipe)
    member.stop()
    member.start(f"--audit-log-path={pipe}", "--audit-log-reads")
    member.wait_ready()
    reads = [{"request_range": {"key": b"k" * 4000}}] * 60
    with repeated(lambda: cluster.clients[member]("Txn", success=reads), 0.01):
        yield
    member.stop()
    member.start()


@cause("EvenkeelClientLimitsInvalid")
def limits_mistyped(cluster):
    member = cluster.follower()
    limits = member.data.with_suffix(".limits")
    limits.write_text("")
    member.stop()
    member.start(f"--client-limits-file={limits}")
    member.wait_ready()
    limits.write_text("user=batch")
    yield
    limits.write_text("")


@cause("EvenkeelNoBackup")
def backups_stop(cluster):
    cluster.takes_backups = False
    yield
    cluster.takes_backups = True


@cause("EvenkeelCertificateExpiring")
def certificate_expires(cluster):
    def issue(days):
        request = [program("openssl", "apt install openssl"), "req", "-x509", "-newkey", "ed25519", "-nodes"]
        files = ["-keyout", key, "-out", certificate]
        subprocess.run([*request, "-subj", "/CN=drill", "-days", str(days), *files], check=True, capture_output=True)

    member = cluster.follower()
    certificate, key = member.data.with_suffix(".crt"), member.data.with_suffix(".key")
    issue(1)
    member.stop()
    member.start(f"--cert-file={certificate}", f"--key-file={key}")
    member.wait_ready()
    yield
    issue(365)


@cause("EvenkeelLoginsFailing")
def password_outdated(cluster):
    cluster.call("UserAdd", name="root", password="new")
    cluster.call("UserGrantRole", user="root", role="root")
    cluster.call("AuthEnable")
    with repeated(lambda: cluster.call("Authenticate", name="root", password="old"), 1):
        yield
    cluster.call("AuthDisable", token=cluster.call("Authenticate", name="root", password="new").token)
