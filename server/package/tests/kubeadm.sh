# Carries out the kubeadm guide of docs/migration.md on three nodes with kubeadm's manifests and certificates, under a real
# kube-apiserver. There is no kubelet or CRI runtime: `run_manifest` and `crictl` stand in for them, with podman.
# shellcheck shell=bash disable=SC2154 # common.sh and scripts/package-test set the variables.

ORIGINAL_ETCD=3.6.8

prepare_kubeadm() {
    need podman crun kubeadm kubectl kube-apiserver
    "$root/scripts/oracle" "$ORIGINAL_ETCD" >/dev/null
}

# Creates node $1 with the certificates and the manifest that kubeadm writes.
create_node() {
    local name=cp$1 phase phases=('certs all' 'etcd local')
    add_host "$name" "10.97.0.$1" nodes
    mkdir -p "$name"/{etc/kubernetes/pki/etcd,var/lib/etcd,var/backups,tmp}
    if (($1 == 1)); then phases+=('kubeconfig admin'); else cp cp1/etc/kubernetes/pki/etcd/ca.* "$name/etc/kubernetes/pki/etcd"; fi
    put "$name/kubeadm.yaml" <<CONFIG
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 10.97.0.$1}
nodeRegistration: {name: $name}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version -o short)
etcd:
  local:
    imageRepository: localhost
    imageTag: $ORIGINAL_ETCD
    extraArgs:
      - {name: initial-cluster, value: "cp1=https://10.97.0.1:2380,cp2=https://10.97.0.2:2380,cp3=https://10.97.0.3:2380"}
CONFIG
    for phase in "${phases[@]}"; do
        kubeadm --rootfs "$work/$name" init phase "${phase% *}" "${phase#* }" --config /kubeadm.yaml >/dev/null
    done
}

# Keeps the container of node $1 in line with its manifest, as a kubelet does. Each container gets a new ID.
run_manifest() {
    local name=cp$1 running='' wanted arguments
    while [[ ! -e stop-nodes ]]; do
        wanted=$(cat "$name/etc/kubernetes/manifests/etcd.yaml" 2>/dev/null) || true
        if [[ $wanted != "$running" ]]; then
            engine rm --force --ignore --time 30 "$name-etcd" >/dev/null
            running=$wanted
            [[ -n $wanted ]] || continue
            mapfile -t arguments < <(kubectl patch --local -f - -p '{}' -o json <<<"$wanted" |
                jq -r --arg node "$work/$name" -f "$sources/tests/pod.jq" | sed "s|^--network=host|--network=ns:/run/netns/$name|")
            container --detach --name "$name-etcd" --log-opt "path=$work/$name.log" "${arguments[@]}" >/dev/null
        fi
        sleep 0.2
    done
}

# Supports the two commands that the guide uses.
crictl() {
    case $* in
    'ps --quiet --name ^etcd$ --label '*) engine ps --all --quiet --filter "name=$THIS_NODE-etcd" ;;
    'stop --timeout 0 '?*) engine kill "$4" || [[ -z $(engine ps --quiet --filter "id=$4") ]] ;;
    *) echo "crictl $*: the test does not know this command" >&2 && return 1 ;;
    esac
}

# Runs the commands $2 on node $1, with that node's network and directories, and with the variables that the guide exports.
on_node() {
    THIS_NODE=cp$1 PATH=$programs:$PATH work=$work nsenter --net="/run/netns/cp$1" unshare --mount bash -ec "
        $(declare -f engine crictl)
        for dir in /etc/kubernetes /var/lib/etcd /var/backups; do mount --bind \"\$work/\$THIS_NODE\$dir\" \$dir; done
        $(guide kubeadm-prepare | sed '/preflight/,$d')
        $2"
}

# Runs the guide's block $1 on the nodes that the other arguments name, at the same time.
step_on_nodes() {
    local commands node running=() pid
    commands=$(guide "$1")
    for node in "${@:2}"; do
        on_node "$node" "$commands" &>>"steps-cp$node.log" &
        running+=($!)
    done
    for pid in "${running[@]}"; do wait "$pid" || fail "$1 has failed:"$'\n'"$(tail -n 20 steps-cp*.log)"; done
}

# Waits until the nodes that the arguments after the first name run a command that matches $1, and all members are healthy.
await_nodes() {
    local node
    for node in "${@:2}"; do
        eventually says "$1" engine inspect --format '{{.ImageName}} {{.Args}}' "cp$node-etcd"
    done
    eventually on_node 1 'etcdctl endpoint health --cluster'
}

# Creates the config map $1, and waits until the watch that was opened at the beginning has reported it.
create_object() {
    kubectl create configmap "$1" --dry-run=client -o json >object.json
    eventually kubectl apply --validate=false -f object.json
    eventually grep -x "configmap/$1" watched
}

# Moves the nodes to Evenkeel. Sets `first` to the node that moves first, and `others` to the other two.
move_nodes() {
    local node
    step_on_nodes kubeadm-prepare 1 2 3
    step_on_nodes kubeadm-configure 1 2 3
    for node in 1 2 3; do
        [[ $(on_node "$node" 'etcdctl endpoint status -w json' | jq '.[0].Status | .leader == .header.member_id') == true ]] || first=$node
    done
    others=($((first % 3 + 1)) $(((first + 1) % 3 + 1)))
    step_on_nodes kubeadm-switch "$first"
    eventually says '*imported' on_node "$first" "$(guide kubeadm-imported)"
    eventually says '*ETCD MEMBERS*' on_node "$first" "$(guide kubeadm-halfway)"
    create_object "halfway-$1"
    step_on_nodes kubeadm-switch "${others[@]}"
    await_nodes '*evenkeel*--import-etcd-data*' 1 2 3
    create_object "moved-$1"
}

test_kubeadm() {
    local node first others before pki=$work/cp1/etc/kubernetes/pki background=()
    export KUBECONFIG=$work/cp1/etc/kubernetes/admin.conf KUBECACHEDIR=$work/cache
    engine load --quiet --input "$made/$image" >/dev/null
    tar -C "$root/target/oracle/$ORIGINAL_ETCD" --transform 's|^|usr/local/bin/|' -c etcd |
        engine import --quiet --change 'ENV PATH=/usr/local/bin' - "localhost/etcd:$ORIGINAL_ETCD" >/dev/null
    printf '%s\n' 'link add nodes up type bridge' 'address add 10.97.0.254/24 dev nodes' | ip -batch -
    mkdir -p /etc/kubernetes /var/lib/etcd
    for node in 1 2 3; do
        create_node "$node"
        run_manifest "$node" &
        background+=($!)
    done
    await_nodes '*/etcd:*' 1 2 3
    nsenter --net=/run/netns/cp1 kube-apiserver --etcd-servers https://10.97.0.1:2379,https://10.97.0.2:2379,https://10.97.0.3:2379 \
        --etcd-cafile "$pki/etcd/ca.crt" --etcd-certfile "$pki/apiserver-etcd-client.crt" --etcd-keyfile "$pki/apiserver-etcd-client.key" \
        --tls-cert-file "$pki/apiserver.crt" --tls-private-key-file "$pki/apiserver.key" --client-ca-file "$pki/ca.crt" \
        --service-account-{key-file,signing-key-file}="$pki/sa.key" --service-account-issuer https://node \
        --advertise-address 10.97.0.1 --service-cluster-ip-range 10.96.0.0/24 &>apiserver.log &
    background+=($!)
    eventually kubectl get --raw /readyz
    kubectl get configmaps --watch -o name >watched 2>watch.log &
    background+=($!)
    create_object before
    before=$(on_node 1 'etcdctl member list')

    claim "three static pods move to Evenkeel, while a watch on kube-apiserver stays open"
    move_nodes once
    says "$before" on_node 1 'etcdctl member list'

    claim "they return to etcd"
    step_on_nodes kubeadm-return "$first"
    eventually says '*"true"*ETCD MEMBERS*' on_node "${others[0]}" "$(guide kubeadm-halfway)"
    create_object halfway-back
    step_on_nodes kubeadm-return "${others[@]}"
    await_nodes '*/etcd:*' 1 2 3
    create_object returned
    says "$before" on_node 1 'etcdctl member list'

    claim "they move again, and the cluster version rises when the move is finished"
    move_nodes twice
    for node in 1 2 3; do
        step_on_nodes kubeadm-finish "$node"
        await_nodes '!(*--import-etcd-data*)' "$node"
    done
    eventually says '*"storageVersion":"3.7.0"*' on_node 1 'etcdctl endpoint status -w json'
    create_object finished
    touch stop-nodes
    kill "${background[@]:3}"
    wait "${background[@]:0:3}"
    engine rm --force --all >/dev/null
}
