"""The tested pages, and what their prose tells the reader to do or to expect besides their blocks."""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Page:
    file: str
    # The reader works in a clone, or else in an empty directory with Evenkeel's programs on the PATH.
    is_in_clone: bool = False
    has_etcdctl: bool = True
    # A page with members installs the Debian package itself, and reaches these addresses with ssh.
    members: tuple[str, ...] = ()
    # The test starts a new member before the first block.
    needs_server: bool = False
    # The reader stops the server before the blocks under this heading.
    stops_server_at: str | None = None
    # Commands that run before the first block under a heading, and after the page's last block.
    before: Mapping[str, str] = field(default_factory=dict)
    after: str = ""
    # Commands that run at the start with --slow, for the slow blocks.
    before_slow: str = ""


README = Page("README.md", is_in_clone=True, before_slow="cp target/example/cache .")

GETTING_STARTED = Page(
    "docs/getting-started.md",
    is_in_clone=True,
    has_etcdctl=False,
    stops_server_at="Run a three-member cluster",
    before={
        "Install the programs with Cargo": """
            [[ ! -e target/cluster ]]
            # The tutorial starts no optimized build.
            [[ ! -e target/release && ! -e target/sim/release ]]
        """
    },
)

# The guide of release 0.4.0 created these files. Its script was longer.
HOURLY_JOB = r"""
    install -d -m 700 /var/backups/evenkeel
    printf '%s\n' '#!/bin/bash' '. /root/evenkeel/env' \
        'ETCDCTL_ENDPOINTS=https://10.0.0.2:2379 etcdctl snapshot save /var/backups/evenkeel/hourly.db' \
        >/usr/local/sbin/evenkeel-backup
    chmod 755 /usr/local/sbin/evenkeel-backup
    hash -r && [[ $(type -P evenkeel-backup) == /usr/local/* ]] && hash evenkeel-backup
    printf '%s\n' '[Service]' Type=oneshot ExecStart=/usr/local/sbin/evenkeel-backup \
        >/etc/systemd/system/evenkeel-backup.service
    printf '%s\n' '[Timer]' OnCalendar=hourly Persistent=true '[Install]' WantedBy=timers.target \
        >/etc/systemd/system/evenkeel-backup.timer
"""

PRODUCTION = Page(
    "docs/production.md",
    has_etcdctl=False,
    members=("10.0.0.1", "10.0.0.2", "10.0.0.3"),
    before={
        "1. Install": "cp /run/guide-test/packages/evenkeel_*.deb .",
        # The agent's snapshot counts for the alert EvenkeelNoBackup.
        "6. Rehearse a restore": "curl -s 10.0.0.{1,2,3}:2381/metrics | grep '^evenkeel_backups_sent_total [1-9]'",
        "Rename an hourly snapshot job": HOURLY_JOB,
    },
    after="""
        systemctl start evenkeel-snapshot.service
        evenkeel util snapshot status /var/backups/evenkeel/hourly.db
        [[ $(evenkeel-backup verify --from /no/such/archive 2>&1 || true) == *'there is no archive'* ]]
        systemctl is-active evenkeel-backup prometheus
        # Prometheus scrapes the agent, and has its rules.
        curl -s localhost:9090/api/v1/query -d 'query=up{job="evenkeel-backup"} == 1' | grep 2383
        curl -s localhost:9090/api/v1/rules | grep -c EvenkeelArchiveStale
    """,
)

BACKUP = Page(
    "docs/backup.md",
    needs_server=True,
    before={"Save a snapshot": "etcdctl put greeting hello"},
    after="evenkeel util snapshot restore salvaged.db --data-dir salvaged 2>&1 | grep ': 1 key at'",
)

CONTINUOUS_BACKUP = Page("docs/continuous-backup.md", needs_server=True, after="etcdutl snapshot status restored.db")

# With --slow, the first two share a target directory, and the tutorial must find no optimized build there.
PAGES = {page.file: page for page in (GETTING_STARTED, README, PRODUCTION, BACKUP, CONTINUOUS_BACKUP)}
