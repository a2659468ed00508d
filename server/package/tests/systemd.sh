# Carries out the guides of docs/migration.md for a single member and for systemd, on booted Debian machines.
# shellcheck shell=bash disable=SC2154 # common.sh and scripts/package-test set the variables.
# shellcheck source=server/package/tests/deb.sh
source "$sources/tests/deb.sh"

# Debian 12 packages etcd 3.4, which can be imported but cannot return.
RETURNING_ETCD=3.5.21

prepare_systemd() {
    prepare_deb
    "$root/scripts/oracle" "$RETURNING_ETCD" >/dev/null
}

# Boots machine $1 with Evenkeel's package installed. Its etcd.service is a member of the cluster $2.
boot_machine() {
    local name=m$1 address=10.98.0.$1
    add_host "$name" "$address" machines
    overlay "$packages/debian" "$name"
    echo '127.0.0.1 localhost' >"$name/etc/hosts"
    printf 'ETCD_%s\n' "NAME=$name" "INITIAL_CLUSTER=$2" "LISTEN_CLIENT_URLS=http://$address:2379,http://127.0.0.1:2379" \
        "ADVERTISE_CLIENT_URLS=http://$address:2379" {LISTEN,INITIAL_ADVERTISE}"_PEER_URLS=http://$address:2380" >"$name/etc/default/etcd"
    mkdir "/sys/fs/cgroup/$name"
    (
        echo "$BASHPID" >"/sys/fs/cgroup/$name/cgroup.procs"
        SYSTEMD_NSPAWN_LOCK=0 exec systemd-nspawn --directory "$name" --boot --register no --keep-unit --link-journal no \
            --network-namespace-path "/run/netns/$name" --console read-only --bind-ro "$made:/mnt" systemd.journald.forward_to_console
    ) &>"$name.log" &
    machines[$1]=$!
    eventually at "$1" systemctl show-environment
    at "$1" dpkg --install "/mnt/$deb" >/dev/null
}

# Runs a command on machine $1.
at() {
    nsenter --mount --uts --ipc --net --pid --cgroup --target "$(pgrep -x -P "${machines[$1]}" systemd)" \
        env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin "${@:2}"
}

# Runs the guide's block $1 on the machines that the other arguments name, at the same time.
step_at() {
    local commands machine running=() pid
    commands=$(guide "$1")
    for machine in "${@:2}"; do
        at "$machine" bash -ec "$commands" &>>"steps-m$machine.log" &
        running+=($!)
    done
    for pid in "${running[@]}"; do wait "$pid" || fail "$1 has failed:"$'\n'"$(tail -n 20 steps-m*.log)"; done
}

program_at() {
    at "$1" cat "/proc/$(at "$1" systemctl show --value --property MainPID etcd)/comm"
}

install_returning_etcd() {
    install -t "m$1/usr/bin" "$root/target/oracle/$RETURNING_ETCD/etcd"
}

# Writes a new key through machine $1, and checks that all keys that were written in this way are there.
write_at() {
    written=$((written + 1))
    eventually at "$1" etcdctl put "written/$written" yes
    says "*\"count\":$written}" at "$1" etcdctl get --prefix written/ --limit 1 -w json
}

# Prints what a move must preserve, besides the keys.
identity_at() {
    at "$1" etcdctl member list
    at "$1" etcdctl lease list
    at "$1" etcdctl member list -w fields | grep ClusterID
}

# Starts the server command $1 on machine 4, and records its process ID there.
start_single() {
    at 4 bash -c "echo \$\$ >/run/single.pid; exec $1" &>>single.log &
    single=$!
}

stop_single() {
    at 4 kill "-$1" "$(at 4 cat /run/single.pid)"
    wait "$single" 2>/dev/null || true
}

test_single_member() {
    local written=0 single before
    claim "a single member moves to Evenkeel and back"
    at 4 sh -c 'systemctl stop etcd && rm -r /var/lib/etcd'
    start_single 'etcd --data-dir /var/lib/etcd'
    write_at 4
    before=$(identity_at 4)
    step_at single-prepare 4
    write_at 4
    stop_single KILL
    start_single "$(guide single-start)"
    write_at 4
    says "$before" identity_at 4
    says '*"is-prepared":true*imported etcd*' cat single.log
    refuses '' grep 'cannot be used' single.log
    stop_single TERM
    says '*Start etcd 3.5 *' at 4 bash -ec "$(guide single-export)"
    start_single "$(guide single-return)"
    write_at 4
    says "$before" identity_at 4
    stop_single TERM
}

test_one_service() {
    local written=0
    claim "a service with one member moves to Evenkeel and back"
    write_at 4
    for name in prepare configure status switch; do step_at "systemd-$name" 4; done
    eventually says evenkeel program_at 4
    write_at 4
    install_returning_etcd 4
    step_at systemd-return 4
    eventually says etcd program_at 4
    write_at 4
}

# Moves three services to Evenkeel. Sets `first` to the machine that moves first, and `others` to the other two.
move_services() {
    local machine
    step_at systemd-prepare 1 2 3
    step_at systemd-configure 1 2 3
    step_at systemd-status 1
    for machine in 1 2 3; do
        [[ $(at "$machine" etcdctl endpoint status | cut -d , -f 5) != ' false' ]] || first=$machine
    done
    others=($((first % 3 + 1)) $(((first + 1) % 3 + 1)))
    step_at systemd-switch "$first"
    eventually says '*imported etcd*etcd has the quorum*' at "$first" journalctl --quiet -u etcd
    eventually says '*ETCD MEMBERS*' curl -s --max-time 10 "http://10.98.0.$first:2379/health"
    write_at "${others[0]}"
    step_at systemd-switch "${others[@]}"
    for machine in 1 2 3; do
        eventually says evenkeel program_at "$machine"
        write_at "$machine"
    done
    step_at systemd-health 1
}

return_services() {
    local machine
    step_at systemd-return "$first"
    eventually says '*"true"*ETCD MEMBERS*' curl -s --max-time 10 "http://10.98.0.${others[0]}:2379/health"
    write_at "${others[0]}"
    step_at systemd-return "${others[@]}"
    for machine in 1 2 3; do
        eventually says etcd program_at "$machine"
        write_at "$machine"
    done
    step_at systemd-health 1
}

test_three_services() {
    local written=0 before first others machine
    claim "three services move to Evenkeel, and keep their IDs, keys and leases"
    # A new cluster has version 3.0 until its leader has heard from all members, and an import does not hold that version.
    for machine in 1 2 3; do eventually says '*"etcdcluster":"3.4.0"*' curl -s "http://10.98.0.$machine:2379/version"; done
    write_at 1
    at 1 etcdctl lease grant 3600 >/dev/null
    before=$(identity_at 1)
    move_services
    says "$before" identity_at 1
    says '*"etcdcluster":"3.5.0"*' curl -s http://10.98.0.1:2379/version

    claim "they return to etcd"
    for machine in 1 2 3; do install_returning_etcd "$machine"; done
    return_services
    says "$before" identity_at 1

    claim "they move again, and the cluster version rises when the move is finished"
    move_services
    for machine in 1 2 3; do step_at systemd-finish "$machine"; done
    eventually says '*"etcdcluster":"3.7.0"*' curl -s http://10.98.0.1:2379/version
    write_at 1
    says "$before" identity_at 1
}

test_systemd() {
    local machines=() machine
    printf '%s\n' 'link add machines up type bridge' 'address add 10.98.0.254/24 dev machines' | ip -batch -
    boot_machine 4 m4=http://10.98.0.4:2380
    test_one_service
    test_single_member
    for machine in 1 2 3; do
        boot_machine "$machine" m1=http://10.98.0.1:2380,m2=http://10.98.0.2:2380,m3=http://10.98.0.3:2380
    done
    test_three_services
    kill "${machines[@]}"
    wait "${machines[@]}"
}
