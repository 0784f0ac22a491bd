#!/usr/bin/env bash
# Builds this machine's tarball and SBOM, and on Linux the Debian package. docs/start/install.md lists their contents.
set -euo pipefail
# shellcheck source=deploy/package/common.sh
source "$(dirname "${BASH_SOURCE[0]}")/common.sh"

usage="usage: $0 [--executable FILE] [--out DIR] [--revision N]
  --executable FILE  package this executable instead of building one with the profile dist and PGO
  --out DIR          where to write the packages [default: target/dist]
  --revision N       Debian revision; raise it to upgrade to another build of the same version [default: 1]"
executable='' out=$repository/target/dist revision=1
while [ $# -gt 0 ]; do
    case $1 in
    -h | --help) echo "$usage" && exit ;;
    --executable) executable=${2:?$usage} ;;
    --out) out=${2:?$usage} ;;
    --revision) revision=${2:?$usage} ;;
    *) die "unknown argument $1"$'\n'"$usage" 2 ;;
    esac
    shift 2
done
[[ $revision =~ ^[0-9][0-9A-Za-z.+~]*$ ]] || die "--revision must begin with a digit, and hold only letters, digits and .+~" 2
require cargo python3 strip gzip
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$repository" log -1 --format=%ct 2>/dev/null || date +%s)}
export SOURCE_DATE_EPOCH
maintainer="${DEBFULLNAME:-Portolan maintainers} <${DEBEMAIL:-portolan@example.invalid}>"

# Both packages hold this tree: the .deb in /usr, the tarball for /usr/local.
stage_prefix() {
    local prefix=$1 portolan=$1/bin/portolan doc=$1/share/doc/portolan
    "$portolan" man --out "$prefix/share/man/man1" >/dev/null
    gzip -9n "$prefix"/share/man/man1/*.1
    mkdir -p "$prefix"/share/{bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
    "$portolan" completions bash >"$prefix/share/bash-completion/completions/portolan"
    "$portolan" completions zsh >"$prefix/share/zsh/site-functions/_portolan"
    "$portolan" completions fish >"$prefix/share/fish/vendor_completions.d/portolan.fish"
    copy_to "$prefix/share/portolan" "$repository"/deploy/{config.yaml,schemas/*.json}
    cp -R "$repository/deploy/monitoring" "$prefix/share/portolan"
    stage_licences "$doc"
    python3 -B "$repository/tests/docs/export.py" "$doc"
    if [ "$system" = linux ]; then
        copy_to "$prefix/lib/systemd/system" "$repository"/deploy/systemd/*.service
        copy_to "$prefix/share/portolan" "$repository/deploy/systemd/serve.env"
        install -D -m 644 "$repository/deploy/systemd/portolan.sysusers" "$prefix/lib/sysusers.d/portolan.conf"
    fi
    chmod -R a+rX "$prefix"
}

build_deb() {
    local root=$work/deb architecture glibc
    architecture=$(dpkg --print-architecture)
    glibc=$(glibc_of "$work/prefix/bin/portolan")
    install -D -m 755 -t "$root/DEBIAN" "$repository"/deploy/package/debian/{postinst,prerm,postrm}
    cp -a "$work/prefix" "$root/usr"
    mv "$root"/usr/share/zsh/{site-functions,vendor-completions}
    cp "$root"/usr/share/doc/portolan/{LICENSE,copyright}
    install -D -m 600 -t "$root/etc/portolan" "$repository/deploy/systemd/serve.env"
    # Earlier packages also had config.yaml, which dpkg keeps until a purge.
    echo /etc/portolan/serve.env >"$root/DEBIAN/conffiles"
    (cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum) >"$root/DEBIAN/md5sums"
    cat >"$root/DEBIAN/control" <<EOF
Package: portolan
Version: ${version/-/\~}-$revision
Architecture: $architecture
Maintainer: $maintainer
Installed-Size: $(du -sk --apparent-size "$root/usr" | cut -f1)
Depends: ${glibc:+libc6 (>= $glibc), libgcc-s1 | libgcc1, }passwd
Recommends: ca-certificates
Section: net
Priority: optional
Description: multi-region gateway for AI models
 Portolan checks keys, rate limits and budgets, and routes requests to model
 servers and hosted providers. It runs as one process, or as a mesh of edge
 and central nodes.
EOF
    built+=("portolan_$version-${revision}_$architecture.deb")
    dpkg-deb --root-owner-group -Zgzip -z6 --build "$root" "$out/${built[-1]}" >/dev/null
}

build_tarball() {
    cp -a "$work/prefix" "$work/$name"
    [ "$system" != linux ] || sed -i '/^ExecStart=/s|/usr/bin/|/usr/local/bin/|' "$work/$name"/lib/systemd/system/*.service
    python3 "$repository/deploy/package/archive.py" "$work/$name" "$out/$name.tar.gz"
}

stage_executable "$executable" "$work/prefix/bin/portolan"
version=$(version_of "$work/prefix/bin/portolan")
stage_prefix "$work/prefix"
mkdir -p "$out"
name=portolan-$version-$system-$processor
built=("$name.tar.gz" "$name.cdx.json")
build_tarball
cp "$work/prefix/share/doc/portolan/sbom.cdx.json" "$out/$name.cdx.json"
if [ "$system" = linux ]; then
    if command -v dpkg-deb >/dev/null; then build_deb; else echo "warning: no .deb, because dpkg-deb is not installed" >&2; fi
fi
(cd "$out" && sha256 "${built[@]}" >SHA256SUMS)
for file in "${built[@]}"; do echo "$out/$file"; done
