# shellcheck shell=bash
# Sourced by scripts/package: the archive of the test tools, which work wherever it is unpacked.

make_archive() {
    local directory=${work:?}/evenkeel-tools name
    for name in evenkeel evenkeel-live sim etcdctl; do
        install -D "${programs:?}/$name" "$directory/bin/$name"
        install -D -m 644 "$programs/$name.licences" "$directory/licences/$name"
    done
    install -m 644 "${root:?}"/LICEN[CS]E* "$directory"
    tar -C "$work" --format=ustar --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner -c evenkeel-tools |
        gzip -n >"$1"
}
