# The static pod is the store of a real kube-apiserver; that and the real controllers make the pods of the Kustomize base.
# There is no kubelet, scheduler or cluster DNS: pod.jq and the functions here stand in for them.

prepare_kubernetes() {
    need podman crun kubeadm kubectl kube-apiserver kube-controller-manager weed
}

# Starts the pod that the file $1.json describes.
start_pod() {
    local arguments
    jq -r --arg node "$work/node" -f "$sources/tests/pod.jq" "$1.json" >arguments
    mapfile -t arguments <arguments
    container --detach --name "$1" --log-opt "path=$work/$1.log" --volume "$work/hosts:/etc/hosts" "${arguments[@]}" >/dev/null
}

# Asks pod $1, whose address is $2, as its probe of the kind $3 says.
probe() {
    curl -fsS --max-time 10 "$(jq -r --arg address "$2" --arg probe "$3Probe" '.spec.containers[0] | .ports as $ports | .[$probe].httpGet
        | .port as $port | "http://\(.host // $address):\(($ports[]? | select(.name == $port).containerPort) // $port)\(.path)"' "$1.json")"
}

start_static_pod() {
    kubectl patch --local -f "$1" -p '{"spec": {"nodeName": "node"}}' -o json |
        jq --arg image "${2-}" '.spec.containers[0].image |= if $image == "" then . else $image end' >etcd.json
    start_pod etcd
    for kind in startup liveness readiness; do eventually probe etcd 10.99.0.1 $kind; done
}

# Runs member $1 of the StatefulSet, each time at a new address.
start_member() {
    local pod=my-evenkeel-$1 link=pod$((++started))
    addresses[$1]=10.99.0.$((10 + started))
    eventually kubectl get pod "$pod"
    kubectl get pod "$pod" -o json >"$pod.json"
    says true kubectl get service "$(jq -r .spec.subdomain "$pod.json")" -o 'jsonpath={.spec.publishNotReadyAddresses}'
    ip netns add "$pod"
    ip link add "$link" up master pods type veth peer name eth0 netns "$pod"
    printf '%s\n' 'link set lo up' 'link set eth0 up' "address add ${addresses[$1]}/24 dev eth0" | ip -n "$pod" -batch -
    grep -v " $pod\." hosts >hosts.next
    echo "${addresses[$1]} $(jq -r '"\(.spec.hostname).\(.spec.subdomain).\(.metadata.namespace).svc"' "$pod.json")" >>hosts.next
    cat hosts.next >hosts
    install -d -m 2770 -g "$(jq .spec.securityContext.fsGroup "$pod.json")" "node/data-$pod"
    start_pod "$pod"
}

await_member() {
    eventually probe "my-evenkeel-$1" "${addresses[$1]}" readiness
    kubectl patch pod "my-evenkeel-$1" --subresource status \
        -p '{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}' >/dev/null
}

stop_member() {
    engine rm --force --time 30 "my-evenkeel-$1" >/dev/null
    ip netns delete "my-evenkeel-$1"
}

evict() {
    echo '{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "my-evenkeel-'"$1"'"}}' |
        kubectl create --raw "/api/v1/namespaces/store/pods/my-evenkeel-$1/eviction?dryRun=All" -f -
}

start_control_plane() {
    local pki=$work/node/etc/kubernetes/pki
    kube-apiserver --etcd-servers https://127.0.0.1:2379 --etcd-cafile "$pki/etcd/ca.crt" \
        --etcd-certfile "$pki/apiserver-etcd-client.crt" --etcd-keyfile "$pki/apiserver-etcd-client.key" \
        --tls-cert-file "$pki/apiserver.crt" --tls-private-key-file "$pki/apiserver.key" --client-ca-file "$pki/ca.crt" \
        --service-account-{key-file,signing-key-file}="$pki/sa.key" --service-account-issuer https://node \
        --advertise-address 10.99.0.1 --service-cluster-ip-range 10.96.0.0/24 &>apiserver.log &
    eventually kubectl get --raw /readyz
    kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
        --controllers statefulset,disruption,serviceaccount,garbagecollector &>controllers.log &
}

test_kubernetes() {
    local started=0 addresses=() member phase
    export KUBECONFIG=$work/node/etc/kubernetes/admin.conf KUBECACHEDIR=$work/cache
    engine load --quiet --input "$made/$image" >/dev/null
    printf '%s\n' 'link add pods up type bridge' 'address add 10.99.0.1/24 dev pods' | ip -batch -
    echo '127.0.0.1 localhost' >hosts
    mkdir -p node/var/lib/etcd node/tmp overlay
    put node/kubeadm.yaml <<CONFIG
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 10.99.0.1}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version -o short)
CONFIG
    for phase in 'certs all' 'kubeconfig admin' 'etcd local'; do
        kubeadm --rootfs "$work/node" init phase $phase --config /kubeadm.yaml >/dev/null
    done

    claim "kubeadm's own manifest runs with nothing but the image changed"
    start_static_pod node/etc/kubernetes/manifests/etcd.yaml "localhost/evenkeel:$version"
    engine rm --force etcd >/dev/null
    rm -r node/var/lib/etcd/*

    claim "the static pod is valid, and the store of a control plane"
    start_static_pod "$sources/static-pod.yaml"
    start_control_plane
    eventually kubectl create --dry-run=server --warnings-as-errors -f "$sources/static-pod.yaml"

    claim "an overlay of the base is admitted to a restricted namespace"
    kubectl create namespace store >/dev/null
    kubectl label namespace store pod-security.kubernetes.io/{enforce,warn}=restricted >/dev/null
    kubectl config set-context --current --namespace store >/dev/null
    cp -r "$sources/kustomize" base
    echo '{resources: [../base], namespace: store, namePrefix: my-}' >overlay/kustomization.yaml
    kubectl apply --warnings-as-errors -k overlay >/dev/null

    claim "one member alone is alive and not ready; three are a cluster"
    start_member 0
    for kind in startup liveness; do eventually probe my-evenkeel-0 "${addresses[0]}" $kind; done
    refuses 503 probe my-evenkeel-0 "${addresses[0]}" readiness
    for member in 1 2; do start_member $member; done
    for member in 0 1 2; do await_member $member; done
    eventually says '*Success*' evict 0

    test_backup_pod

    claim "in a rollout the others serve and cannot be evicted; members come back at new addresses"
    kubectl rollout restart statefulset my-evenkeel >/dev/null
    for member in 2 1 0; do
        eventually says Pending kubectl get pod my-evenkeel-$member -o 'jsonpath={.status.phase}'
        stop_member $member
        eventually refuses 'disruption budget' evict $(((member + 1) % 3))
        says OK engine exec my-evenkeel-$(((member + 1) % 3)) etcdctl put without-$member $member
        start_member $member
        await_member $member
    done
    kubectl rollout status statefulset my-evenkeel --timeout "${PATIENCE_SECONDS}s" >/dev/null
    says $'0\n1\n2' engine exec my-evenkeel-0 etcdctl get --prefix without --print-value-only

    claim "a member that has lost its volume comes back only when it is told to"
    stop_member 0
    rm -r node/data-my-evenkeel-0
    start_member 0
    eventually says 1 engine inspect --format '{{.State.ExitCode}}' my-evenkeel-0
    stop_member 0
    kubectl patch statefulset my-evenkeel -p '{"spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": null}}}' >/dev/null
    kubectl set env statefulset my-evenkeel ETCD_INITIAL_CLUSTER_STATE=existing ETCD_REPLACE=true >/dev/null
    eventually says "$(kubectl get statefulset my-evenkeel -o 'jsonpath={.metadata.generation}')" \
        kubectl get statefulset my-evenkeel -o 'jsonpath={.status.observedGeneration}'
    kubectl delete pod my-evenkeel-0 >/dev/null
    start_member 0
    await_member 0
    says $'0\n1\n2' engine exec my-evenkeel-0 etcdctl get --prefix without --print-value-only

    claim "deleting it leaves the volumes, which the control plane knows after a restart of its store"
    kubectl delete -k overlay >/dev/null
    eventually says '' kubectl get pods -o name
    engine rm --force --all >/dev/null
    start_static_pod "$sources/static-pod.yaml"
    eventually says '*-0*-1*-2' kubectl get persistentvolumeclaims -o name
    engine rm --force etcd >/dev/null
    kill $(jobs -pr)
}
