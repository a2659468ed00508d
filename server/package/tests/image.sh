# The image, loaded by containerd and run by podman.

prepare_image() {
    need podman crun containerd ctr
}

test_image() {
    local name=localhost/evenkeel:$version daemon
    claim "a user without rights packs the same bytes in another folder"
    mkdir -p clone/{server,target/package}
    cp -r "$root"/{Cargo.toml,LICENSE,docs,scripts} clone
    cp -r "$root"/server/{package,monitoring} clone/server
    cp -r "$packages"/a??64 clone/target/package
    chmod 755 .
    chown -R 65534 clone
    SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$root" log -1 --format=%ct)} MAINTAINER=$(dpkg-deb -f "$made/$deb" Maintainer) \
        CARGO_TARGET_DIR='' TMPDIR=$work/clone setpriv --reuid 65534 --regid 65534 --clear-groups clone/scripts/package "$arch" >/dev/null
    cmp {"$made",clone/target/package}/"$deb"
    cmp {"$made",clone/target/package}/"$image"
    [[ $arch != "$native" ]] || cmp {"$made",clone/target/package}/"$shell_image"

    claim "containerd imports and unpacks it"
    printf 'version = 2\ndisabled_plugins = ["io.containerd.grpc.v1.cri", "io.containerd.internal.v1.opt"]\n' >containerd.toml
    containerd --config containerd.toml --root "$work/containerd" --address "$work/socket" &>containerd.log &
    daemon=$!
    eventually ctr --address "$work/socket" version
    ctr --address "$work/socket" -n k8s.io images import --platform "linux/$arch" --snapshotter native "$made/$image" >/dev/null
    says "*$name *linux/$arch*" ctr --address "$work/socket" -n k8s.io images list
    kill "$daemon"

    claim "it serves without arguments, and a backup job finds etcdctl and etcdutl"
    says "*$name" engine load --quiet --input "$made/$image"
    container --detach --name first --network none --volume data:/var/lib/etcd "$name" >/dev/null
    says "*linux/$arch*" engine exec first etcd --version
    eventually engine exec first etcdctl put greeting hello
    engine exec first /usr/local/bin/etcdctl snapshot save backup.db &>backup.log
    says '*"revision":[2-9]*' engine exec first etcdutl snapshot status backup.db -w json
    engine exec first /usr/local/bin/etcdutl snapshot restore backup.db --data-dir restored &>backup.log

    claim "as a container's first process it ends on SIGTERM"
    engine stop --time 30 first >/dev/null
    says '@(0|143)' engine inspect --format '{{.State.ExitCode}}' first
    engine rm first >/dev/null

    claim "the next container serves the volume, and the restored backup"
    for data in default.etcd restored; do
        container --detach --name next --network none --volume data:/var/lib/etcd "$name" etcd --data-dir $data >/dev/null
        eventually says hello engine exec next etcdctl get greeting --print-value-only
        engine rm --force next >/dev/null
    done
    refuses 'not found' container --rm --network none "$name" sh -c true
    engine rmi "$name" >/dev/null
    [[ $arch != "$native" ]] || test_shell_image "$name-shell"
}

test_shell_image() {
    local name=$1
    claim "the image with a shell runs a start script and a probe as an unprivileged user"
    says "*$name" engine load --quiet --input "$made/$shell_image"
    container --detach --name scripted --network none --hostname store-2 --user 65532 "$name" \
        /bin/sh -c 'exec etcd --name "member-$(hostname | sed "s/.*-//")" --data-dir "$(mktemp -d)"' >/dev/null
    eventually says member-2 engine exec scripted /bin/bash -ec \
        "set -o pipefail; etcdctl member list | grep started | awk -F ', ' '{ print \$3 }'"

    claim "each of its programs finds its libraries, and each of its packages has a licence"
    says '' engine exec scripted /usr/bin/env bash -ec '
        for tool in /usr/bin/*; do
            [[ -x $tool ]] || echo "$tool is a broken link"
            timeout 10 "$tool" --version </dev/null 2>&1 | grep "shared libraries" || true
        done
        for package in /var/lib/dpkg/status.d/*; do test -s "/usr/share/doc/${package##*/}/copyright"; done'
    says '*bash*coreutils*libtinfo*' engine exec scripted ls /var/lib/dpkg/status.d
    engine rm --force scripted >/dev/null
    engine rmi "$name" >/dev/null
}
