# The image: an OCI layout in a tar file, with the manifest.json that Docker before 25 looks for. It has no base image. The C
# library is the one that the server was linked against; paths, ports, user and command are those of etcd's image.

# Puts licence and version of the Debian package that has file $2 into tree $1, where scanners of images look.
credit() {
    local package
    package=$(dpkg-query -S "$2" 2>/dev/null || dpkg-query -S "${2#/usr}") || fail "$2 is in no package: use the system's compiler"
    credit_packages "$1" "${package%: *}"
}

# Like `credit`, for the packages that the arguments after the first name.
credit_packages() {
    local package
    for package in "${@:2}"; do
        dpkg-query -s "$package" | put "$1/var/lib/dpkg/status.d/${package%:*}"
        put "$1/usr/share/doc/${package%:*}/copyright" <"/usr/share/doc/${package%:*}/copyright"
    done
}

system_tree() {
    local loader name file authorities=/usr/share/ca-certificates/mozilla
    loader=$(readelf -l "$programs/evenkeel" | sed -n 's/.*interpreter: \(.*\)\]/\1/p')
    for name in $(libraries) "${loader##*/}"; do
        file=$(realpath -e "$("$gnu-gcc" -print-file-name="$name")")
        install -D "$file" "$1/lib/$gnu/$name"
        credit "$1" "$file"
    done
    mkdir -p "$1"{"${loader%/*}",/root,/var/etcd,/var/lib/etcd}
    mkdir -m 1777 "$1/tmp"
    ln -s "/lib/$gnu/${loader##*/}" "$1$loader"
    # Not this machine's bundle, which may have authorities of its own.
    cat "$authorities"/*.crt | put "$1/etc/ssl/certs/ca-certificates.crt"
    credit "$1" "$authorities"
    install -D -m 644 -t "$1/usr/share/common-licenses" /usr/share/common-licenses/{GPL-2,GPL-3,LGPL-2.1}
    put "$1/etc/os-release" </etc/os-release
    echo 'hosts: files dns' >"$1/etc/nsswitch.conf"
    printf '%s\n' root:x:0:0::/root:/sbin/nologin nonroot:x:65532:65532::/:/sbin/nologin >"$1/etc/passwd"
    printf '%s\n' root:x:0: nonroot:x:65532: >"$1/etc/group"
}

# Adds bash, the basic utilities, and those of their libraries that the layer `system` lacks.
shell_tree() {
    local tree=$1 included=(bash coreutils findutils grep gzip hostname mawk sed tar) file tools
    mapfile -t tools < <(dpkg-query -L "${included[@]}" | grep -E '^(/usr)?/bin/.')
    mkdir -p "$tree/usr/bin"
    cp --no-dereference --preserve=mode -t "$tree/usr/bin" "${tools[@]}"
    ln -s usr/bin "$tree/bin"
    ln -s bash "$tree/usr/bin/sh"
    ln -s mawk "$tree/usr/bin/awk"
    credit_packages "$tree" "${included[@]}"
    # ldd fails on the tools that are scripts.
    { ldd "${tools[@]}" 2>/dev/null || true; } | awk '$2 == "=>" { print $3 }' | sort -u | while read -r file; do
        [[ ! -e $work/system/lib/$gnu/${file##*/} ]] || continue
        install -D "$file" "$tree/lib/$gnu/${file##*/}"
        credit "$tree" "$(realpath -e "$file")"
    done
    install -D -m 644 -t "$tree/usr/share/common-licenses" /usr/share/common-licenses/*
}

etcdctl_tree() {
    install -D -t "$1/usr/local/bin" "$programs/etcdctl"
    put "$1/usr/share/doc/etcdctl/etcdctl.licences" <"$programs/etcdctl.licences"
}

evenkeel_tree() {
    install -D -t "$1/usr/local/bin" "$programs"/evenkeel{,-backup}
    ln -s evenkeel "$1/usr/local/bin/etcd"
    ln -s evenkeel "$1/usr/local/bin/etcdutl"
    install -D -m 644 -t "$1/usr/share/doc/evenkeel" "$root/LICENSE" "$programs"/evenkeel{,-backup}.licences
}

# Folder $1 as a tar file. It has no date, so that a layer that is as it was is not pulled again.
archive() {
    ls "$1" | tar -C "$1" --format=ustar --sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner -cf - -T -
}

digest() {
    sha256sum <"$1" | cut -d ' ' -f 1
}

# Stores standard input as a blob of the kind $1, and prints its descriptor.
blob() {
    local file sum
    file=$(mktemp -u -p "$work")
    cat >"$file"
    sum=$(digest "$file")
    printf '{"mediaType":"application/vnd.oci.image.%s","digest":"sha256:%s","size":%d}\n' "$1" "$sum" "$(stat -c %s "$file")"
    mv "$file" "$work/oci/blobs/sha256/$sum"
}

# Writes the image with the tag $2 to the file $1. The other arguments name its layers.
make_image() {
    local name=localhost/evenkeel:$2 layer layers='' contents=() config manifest
    rm -rf "$work/oci"
    mkdir -p "$work/oci/blobs/sha256"
    for layer in "${@:3}"; do
        [[ -d $work/$layer ]] || "${layer}_tree" "$work/$layer"
        archive "$work/$layer" >"$work/layer.tar"
        contents+=("sha256:$(digest "$work/layer.tar")")
        layers+=$(gzip -n <"$work/layer.tar" | blob layer.v1.tar+gzip)
    done
    config=$(jq -cn --arg arch "$arch" --arg version "$version" '(env.SOURCE_DATE_EPOCH | tonumber | todate) as $created | {
        $created, architecture: $arch, os: "linux",
        config: {
            Cmd: ["/usr/local/bin/etcd"], WorkingDir: "/var/lib/etcd", User: "0", ExposedPorts: {"2379/tcp": {}, "2380/tcp": {}},
            Env: ["PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
            Labels: {"org.opencontainers.image.title": "Evenkeel", "org.opencontainers.image.version": $version}
        },
        rootfs: {type: "layers", diff_ids: $ARGS.positional},
        history: [$ARGS.positional[] | {$created, created_by: "scripts/package"}]
    }' --args "${contents[@]}" | blob config.v1+json)
    manifest=$(jq -cs --argjson config "$config" \
        '{schemaVersion: 2, mediaType: "application/vnd.oci.image.manifest.v1+json", $config, layers: .}' <<<"$layers")
    blob manifest.v1+json <<<"$manifest" | jq -c --arg arch "$arch" --arg name "$name" '{schemaVersion: 2, manifests: [. + {
        platform: {architecture: $arch, os: "linux"},
        annotations: {"io.containerd.image.name": $name, "org.opencontainers.image.ref.name": $name}
    }]}' >"$work/oci/index.json"
    jq -c --arg name "$name" 'def file: "blobs/" + (.digest | sub(":"; "/"));
        [{Config: (.config | file), RepoTags: [$name], Layers: [.layers[] | file]}]' <<<"$manifest" >"$work/oci/manifest.json"
    echo '{"imageLayoutVersion":"1.0.0"}' >"$work/oci/oci-layout"
    archive "$work/oci" >"$1"
}
