# shellcheck shell=bash
# Sourced by scripts/package-test: uses the archive of the test tools.

prepare_archive() {
    need tar gzip
    [[ -f ${programs:?}/sim.licences ]] || fail "the test tools are not built: run scripts/package-build without further arguments"
}

test_archive() {
    claim "the tools work after unpacking, without Rust and without the repository"
    tar -xf "${made:?}/${archive:?}"
    local tools=$PWD/evenkeel-tools/bin
    mount -t tmpfs tmpfs "${root:?}"
    env -i PATH=/usr/bin:/bin "$tools/evenkeel-live" up -- "$tools/etcdctl" '--endpoints={ETCD_ENDPOINTS}' put key value
    env -i "$tools/sim" run steady-load --seeds 1
    umount "$root"
}
