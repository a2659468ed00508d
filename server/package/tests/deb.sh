# The Debian package on a booted Debian, beside Debian's own etcd. Commands are those of docs/install.md.

prepare_deb() {
    need debootstrap lintian systemd-nspawn
    local debian=$packages/debian
    [[ ! -d $debian ]] || return 0
    unshare --mount debootstrap --variant=minbase --include=systemd,dbus,apt-utils,man-db,zsh,fish,etcd-server,etcd-client \
        "${SUITE:-bookworm}" "$work/debian" >/dev/null
    unshare --mount --pid --fork --root "$work/debian" sh -ec 'dpkg --add-architecture amd64; dpkg --add-architecture arm64
        apt-get -qq update; apt-get -qq install libc6:amd64 libc6:arm64' >/dev/null
    mv "$work/debian" "$debian"
}

on() {
    nsenter --mount --uts --ipc --net --pid --cgroup --target "$(pgrep -ox systemd)" env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive "$@"
}

unit() {
    on systemctl show --value --property "$1" "${2-evenkeel}"
}

apt_get() {
    on apt-get -qq -o Dpkg::Use-Pty=0 "$@"
}

files_of_etcd() {
    on find /etc/default/etcd /lib/systemd/system/etcd.service /usr/bin/etcd /var/lib/etcd -printf '%p %u %m %s %C@\n'
}

test_deb() {
    local machine_pid pid before
    claim "lintian has nothing to say"
    lintian --allow-root --fail-on error,warning "$made/$deb"

    REVISION=${REVISION:-1}.1 "$root/scripts/package" "$arch" "$made/next" >/dev/null
    overlay "$packages/debian" machine
    echo '127.0.0.1 localhost' >machine/etc/hosts
    SYSTEMD_NSPAWN_LOCK=0 systemd-nspawn --directory machine --boot --register no --keep-unit --private-network \
        --link-journal no --console read-only --bind-ro "$made:/mnt" systemd.journald.forward_to_console &>machine.log &
    machine_pid=$!
    eventually on etcdctl put owner etcd

    claim "it installs beside a running etcd, and starts nothing"
    pid=$(unit MainPID etcd)
    says '*systemctl enable*' apt_get install "/mnt/$deb"
    says "$pid" unit MainPID etcd
    says inactive unit ActiveState
    says disabled unit UnitFileState
    says '' on sh -c 'systemd-analyze verify evenkeel.service 2>&1'
    on etcdctl snapshot save /var/backups/etcd.db &>/dev/null
    on systemctl stop etcd
    before=$(files_of_etcd)

    claim "manual pages, completions, dashboard and alerts are there"
    says '*--data-dir*' on man evenkeel
    says '*restore*' on man evenkeel-util
    says --data-dir on bash -c '. /usr/share/bash-completion/completions/evenkeel
        COMP_WORDS=(evenkeel --data-d) COMP_CWORD=1; _evenkeel evenkeel --data-d evenkeel; echo "${COMPREPLY[@]}"'
    says '--data-dir*' on fish -c 'complete -C "evenkeel --data-d"'
    says _evenkeel on zsh -c 'autoload compinit; compinit -D; echo $_comps[evenkeel]'
    says '*.json*.y*ml' on ls -X /usr/share/evenkeel/monitoring

    claim "it serves once systemd calls it started, as its own user, with its settings"
    echo ETCD_NAME=mine >>machine/etc/default/evenkeel
    on systemctl --quiet enable --now evenkeel
    says OK on etcdctl put owner evenkeel
    says '*, mine, *' on etcdctl member list
    says evenkeel on stat -c %U "/proc/$(unit MainPID)"

    test_backup_unit

    claim "the watchdog is fed, and restarts a member that hangs"
    pid=$(unit MainPID)
    eventually says "!($(unit WatchdogTimestampMonotonic))" unit WatchdogTimestampMonotonic
    says "$pid" unit MainPID
    on kill -STOP "$pid"
    eventually says 1 unit NRestarts
    eventually says active unit ActiveState

    claim "an upgrade keeps the process, the settings and the data"
    pid=$(unit MainPID)
    says '*one at a time*' apt_get install "/mnt/next/$(basename "$made"/next/*.deb)"
    says "$pid" unit MainPID
    says enabled unit UnitFileState
    on systemctl restart evenkeel
    says '*, mine, *' on etcdctl member list

    claim "a purge stops it, and leaves its data and all that is etcd's"
    says '*are kept*' apt_get purge "evenkeel:$arch"
    says inactive unit ActiveState evenkeel-backup
    says inactive unit ActiveState
    says /var/lib/evenkeel on find /etc /usr /var/lib -name '*evenkeel*'
    says "$before" files_of_etcd
    apt_get install "/mnt/$deb" >/dev/null
    on systemctl start evenkeel
    says evenkeel on etcdctl get owner --print-value-only
    on systemctl stop evenkeel

    claim "in etcd's unit it leaves etcd's data alone unless the import is allowed"
    on install -D -m 644 -t /etc/systemd/system/etcd.service.d /usr/share/evenkeel/etcd.service.d/evenkeel.conf
    on systemctl daemon-reload
    refuses 'exited with error' on systemctl start etcd
    says "$before" files_of_etcd

    claim "in etcd's unit it serves a restored backup of etcd"
    on mv /var/lib/etcd/default /var/lib/etcd/before-evenkeel
    on evenkeel util snapshot restore /var/backups/etcd.db --data-dir /var/lib/etcd/default --name "$(on uname -n)" &>restore.log
    on chown -R etcd: /var/lib/etcd/default
    on systemctl start etcd
    says etcd on etcdctl get owner --print-value-only
    says evenkeel on cat "/proc/$(unit MainPID etcd)/comm"
    kill "$machine_pid"
    wait "$machine_pid"
}
