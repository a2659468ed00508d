#!/usr/bin/env bash
# Starts the real server on the data directories beside this script, and runs a command, or else a shell, in which etcdctl reaches it.
# The members stop when that ends. They write to the directories, and their leases expire.
#
#   ./start etcdctl get '' --prefix
#
# The members know each other by simulated addresses, which they must never dial on a real network. Everything therefore runs in a
# network namespace that has only a loopback interface. EVENKEEL names the server binary.
set -euo pipefail
HAS_USERS=false
READY_SECONDS=20
DIRECTORY=$(dirname "$(realpath "$0")")

fail() {
    echo "start: $*" >&2
    exit 2
}

# The simulated passwords have no real hashes, so etcdctl presents a certificate for root.
create_certificate() {
    local new=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes) names
    names=$(printf ',IP:10.0.0.%s' {1..99})
    "${new[@]}" -subj /CN=CA -keyout "$DIRECTORY/ca.key" -out "$DIRECTORY/ca.crt"
    "${new[@]}" -subj /CN=root -keyout "$DIRECTORY/root.key" -out "$DIRECTORY/root.crt" -CA "$DIRECTORY/ca.crt" \
        -CAkey "$DIRECTORY/ca.key" -addext basicConstraints=CA:FALSE -addext "subjectAltName=${names#,}"
    export ETCDCTL_CACERT=$DIRECTORY/ca.crt ETCDCTL_CERT=$DIRECTORY/root.crt ETCDCTL_KEY=$DIRECTORY/root.key
    scheme=https
    tls=(--client-cert-auth --trusted-ca-file="$ETCDCTL_CACERT" --cert-file="$ETCDCTL_CERT" --key-file="$ETCDCTL_KEY")
}

start_member() {
    local url=$scheme://10.0.0.$1:2379
    ip address add "10.0.0.$1/32" dev lo
    setsid "$EVENKEEL" --name="n$1" --data-dir="$DIRECTORY/n$1.etcd" --listen-client-urls="$url" --advertise-client-urls="$url" \
        "${tls[@]}" "${@:2}" >"$DIRECTORY/n$1.log" 2>&1 &
    processes[$1]=$!
}

start_members() {
    :
    # members
}

wait_for_members() {
    local number endpoints=''
    for number in "${!processes[@]}"; do
        until grep -q 'ready to serve client requests' "$DIRECTORY/n$number.log" 2>/dev/null; do
            if ! kill -0 "${processes[number]}" 2>/dev/null; then
                echo "start: n$number has exited; see $DIRECTORY/n$number.log" >&2
                continue 2
            elif ((READY_SECONDS <= SECONDS)); then
                echo "start: n$number is not ready; see $DIRECTORY/n$number.log" >&2
                continue 2
            fi
            sleep 0.1
        done
        endpoints+=,$scheme://10.0.0.$number:2379
    done
    [[ -n $endpoints ]] || fail "no member serves; \`evenkeel util\` can still read the directories"
    export ETCDCTL_ENDPOINTS=${endpoints#,}
}

stop_members() {
    kill -KILL "${processes[@]}" 2>/dev/null || true
    wait 2>/dev/null
}

in_namespace() {
    set -euo pipefail
    scheme=http tls=() processes=()
    unset "${!ETCD_@}" "${!ETCDCTL_@}" {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
    ip link set lo up
    if $HAS_USERS; then create_certificate 2>"$DIRECTORY/openssl.log"; fi
    trap stop_members EXIT
    start_members
    wait_for_members
    if (($# == 0)); then
        echo "The members serve at $ETCDCTL_ENDPOINTS. Use etcdctl in this shell, and exit it to stop them." >&2
        set -- "${SHELL:-sh}"
    fi
    "$@"
}

for candidate in target/release/evenkeel target/debug/evenkeel evenkeel; do
    EVENKEEL=${EVENKEEL:-$(command -v "$candidate" || true)}
done
command -v "$EVENKEEL" >/dev/null || fail 'the server was not found; set EVENKEEL to its path'
command -v ip >/dev/null || fail 'ip was not found; install iproute2'
if $HAS_USERS; then command -v openssl >/dev/null || fail 'this cluster has users, so install openssl'; fi
unshare --map-root-user --net true || fail 'cannot create a network namespace; allow user namespaces, or run this as root'
export EVENKEEL HAS_USERS READY_SECONDS DIRECTORY
exec unshare --map-root-user --net bash -c "$(declare -f); in_namespace \"\$@\"" start "$@"
