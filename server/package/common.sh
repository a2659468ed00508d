# Sourced by scripts/package*: where things lie, what they are called, and a folder `work` that goes at the end.
export LC_ALL=C TZ=UTC
umask 022
shopt -s inherit_errexit

sources=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
root=${sources%/server/package}
built=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
packages=$built/package
version=$(sed -n 's/^version = "\(.*\)"/\1/p' "$root/Cargo.toml")
deb_version=${version/-/\~}-${REVISION:-1}
native=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

fail() {
    echo "${0##*/}: $*" >&2
    exit 1
}

need() {
    local tool
    for tool; do
        command -v "$tool" >/dev/null || fail "$tool is missing: install it (docs/install.md lists what is needed)"
    done
}

# Sets all that depends on the architecture.
choose() {
    case $1 in
    amd64) cpu=x86_64 machine=X86-64 ;;
    arm64) cpu=aarch64 machine=AArch64 ;;
    *) sed -n '2,/^set /s/^# \?//p' "$0" >&2 && exit 2 ;;
    esac
    arch=$1 gnu=$cpu-linux-gnu triple=$cpu-unknown-linux-gnu programs=$packages/$1
    deb=evenkeel_${deb_version}_$1.deb image=evenkeel_${version}_$1.oci.tar shell_image=evenkeel_${version}-shell_$1.oci.tar
    archive=evenkeel-tools_${version}_$1.tar.gz
}

is_of_arch() {
    [[ $(readelf -h "$1") == *Machine:*$machine* ]] || fail "$1 is no program for $arch"
}

# The shared libraries that the server names.
libraries() {
    readelf -d "$programs"/evenkeel{,-backup} | sed -n 's/.*(NEEDED).*\[\(.*\)\]/\1/p' | sort -u
}

# Writes standard input to a file, and makes its folders.
put() {
    mkdir -p "${1%/*}"
    cat >"$1"
}
