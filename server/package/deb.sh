# The Debian package, from the files in debian/. It has no file, user or unit of etcd's packages, so both can be installed.

make_deb() {
    local tree=$work/deb from=$sources/debian own=$packages/$native/evenkeel file glibc
    local share=$tree/usr/share doc=$tree/usr/share/doc/evenkeel
    install -D -t "$tree/usr/bin" "$programs"/evenkeel{,-backup}
    put "$tree/lib/systemd/system/evenkeel.service" <"$from/evenkeel.service"
    put "$tree/etc/default/evenkeel" <"$from/default"
    put "$tree/lib/systemd/system/evenkeel-backup.service" <"$from/evenkeel-backup.service"
    install -m 600 "$from/backup-default" "$tree/etc/default/evenkeel-backup"
    put "$share/evenkeel/etcd.service.d/evenkeel.conf" <"$from/in-place-of-etcd.conf"
    put "$share/evenkeel/etcd.service.d/evenkeel-import.conf" <"$from/import-etcd-data.conf"
    put "$share/lintian/overrides/evenkeel" <"$from/lintian-overrides"
    install -D -m 644 -t "$share/evenkeel/monitoring" "$root"/server/monitoring/{alerts.yaml,backup-alerts.yaml,dashboard.json}

    "$own" util completion bash | put "$share/bash-completion/completions/evenkeel"
    "$own" util completion zsh | put "$share/zsh/vendor-completions/_evenkeel"
    "$own" util completion fish | put "$share/fish/vendor_completions.d/evenkeel.fish"
    "$own" util manual "$share/man/man1"
    install -D -m 644 -t "$doc" "$root"/docs/*.md "$from/copyright" "$programs"/evenkeel{,-backup}.licences
    printf 'evenkeel (%s) stable; urgency=medium\n\n  * Evenkeel %s. Read releases.md before an upgrade.\n\n -- %s  %s\n' \
        "$deb_version" "$version" "$MAINTAINER" "$(date -R -d "@$SOURCE_DATE_EPOCH")" >"$doc/changelog.Debian"
    gzip -9n "$share"/man/man1/* "$doc"/{changelog.Debian,evenkeel{,-backup}.licences}

    for file in $(libraries); do
        [[ $file =~ ^(libc|libm|libgcc_s|ld-linux-.*)\.so ]] || fail "the server needs $file: add its package to Depends in deb.sh"
    done
    glibc=$(readelf -V "$programs"/evenkeel{,-backup} | grep -oP 'Name: GLIBC_\K[0-9.]+' | sort -V | tail -n 1)
    put "$tree/DEBIAN/control" <<CONTROL
Package: evenkeel
Version: $deb_version
Architecture: $arch
Maintainer: $MAINTAINER
Installed-Size: $(find "$tree" -type f -printf '%s\n' | awk '{ kib += int(($1 + 1023) / 1024) } END { print kib }')
Depends: adduser, libc6 (>= $glibc), libgcc-s1 (>= 4.2)
Suggests: etcd-client
Section: database
Priority: optional
Description: replicated key-value store that speaks etcd's protocol
 Evenkeel keeps configuration, membership, locks and leases for distributed
 systems. It takes etcd's flags, and serves etcdctl, Kubernetes and etcd's
 client libraries.
CONTROL
    printf '%s\n' /etc/default/evenkeel{,-backup} >"$tree/DEBIAN/conffiles"
    install -t "$tree/DEBIAN" "$from"/{postinst,prerm,postrm}
    (cd "$tree" && find lib usr -type f | sort | xargs md5sum >DEBIAN/md5sums)
    find "$tree" -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +
    dpkg-deb --root-owner-group -Zxz --build "$tree" "$1" >/dev/null
}
