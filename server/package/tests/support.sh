# What the tests of packages share: a world of their own, and ways to claim.

PATIENCE_SECONDS=120

# Runs a command as the first process of new namespaces. Users keep their numbers, but root has no say over the machine's kernel.
isolated() {
    local group child code=0
    group=$(findmnt -nft cgroup2 -o TARGET)$(sed -n 's/^0:://p' /proc/self/cgroup)/evenkeel-test-$$
    mkdir "$group"
    chmod 755 "$work"
    mkfifo "$work"/{unshared,mapped}
    unshare --user sh -c 'echo >"$0/unshared" && read -r _ <"$0/mapped" && exec "$@"' "$work" \
        unshare --mount --net --pid --ipc --uts --cgroup --mount-proc --kill-child "$@" &
    child=$!
    trap 'echo 1 >"$group/cgroup.kill"' INT TERM
    read -rt 10 <>"$work/unshared" || fail "this machine gives no user namespaces"
    echo '0 0 1000000000' | tee "/proc/$child"/{u,g}id_map >/dev/null
    echo "$child" >"$group/cgroup.procs"
    echo >"$work/mapped"
    wait "$child" || code=$?
    eventually find "$group" -depth -type d -delete
    return "$code"
}

furnish() {
    set -E
    trap 'echo "${BASH_SOURCE[0]}:$LINENO: failed: $BASH_COMMAND" >&2' ERR
    unset {http,https}_proxy {HTTP,HTTPS}_PROXY
    mount -t sysfs sysfs /sys
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    local folder
    for folder in /run /dev/shm; do mount -t tmpfs tmpfs $folder; done
    # Engines write there, whatever they are told.
    for folder in /etc /var/lib; do overlay $folder $folder; done
    ip link set lo up
    hostname node
    if [[ $arch != "$native" ]]; then
        mkdir /run/binfmt
        mount -t binfmt_misc binfmt_misc /run/binfmt
        cat "/usr/lib/binfmt.d/qemu-$cpu.conf" >/run/binfmt/register
    fi
    cd "$work"
}

# Folder $1 at $2, where changes are forgotten.
overlay() {
    local changes
    changes=$(mktemp -d)
    mkdir -p "$changes"/{upper,work} "$2"
    mount -t overlay overlay -o "lowerdir=$1,upperdir=$changes/upper,workdir=$changes/work,userxattr" "$2"
}

claim() {
    echo "== $arch, $part: $*"
}

eventually() {
    local until=$((SECONDS + PATIENCE_SECONDS)) said
    until said=$("$@" 2>&1); do
        ((SECONDS < until)) || fail "not within $PATIENCE_SECONDS s: $*"$'\n'"$said"$'\n'"$(tail -vn 8 "$work"/*.log)"
        sleep 0.5
    done
}

# The command succeeds, and its output matches the pattern $1.
says() {
    local said
    said=$("${@:2}") && [[ $said == $1 ]] || fail "${*:2}: expected '$1', found '$said'"
}

# The command fails, with $1 in its message.
refuses() {
    local said
    ! said=$("${@:2}" 2>&1) && [[ $said == *"$1"* ]] || fail "${*:2}: expected a failure with '$1', found '$said'"
}

# Prints the code block of docs/migration.md that has the name $1 after its language.
guide() {
    sed -n '/^ *```sh '"$1"'$/,/```$/{/```/!p}' "$root/docs/migration.md" | grep . || fail "docs/migration.md has no block $1"
}

# Connects the new network namespace $1, with the address $2, to the bridge $3.
add_host() {
    ip netns add "$1"
    ip link add "$1" up master "$3" type veth peer name eth0 netns "$1"
    printf '%s\n' 'link set lo up' 'link set eth0 up' "address add $2/24 dev eth0" | ip -n "$1" -batch -
}

engine() {
    podman --root "$work/podman" --storage-driver vfs --runtime crun --cgroup-manager cgroupfs --events-backend none "$@"
}

container() {
    engine run --pull never --cgroups disabled --ulimit host --log-driver k8s-file --no-hosts "$@"
}
