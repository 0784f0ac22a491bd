#!/usr/bin/env bash
# The steps of a release, which .github/workflows/release.yml runs for a tag.
# shellcheck source=deploy/package/common.sh
source "$(dirname "${BASH_SOURCE[0]}")/common.sh"

usage="usage: $0 STEP
  notes TAG               check the tag against the versions and the changelog, and print the release's notes
  build DIR [EXECUTABLE]  write this machine's archive, package and SBOM to DIR/files, their checksums and its image beside that
  assemble DIR URL IMAGE  add the chart, the install script and SHA256SUMS, for files at URL and the image repository IMAGE
  push DIR IMAGE          push the images as one IMAGE:VERSION for all processors, and print its digest"
scripts=$repository/deploy/package
chart=$repository/deploy/helm/portolan
version=$(sed -n '/^\[workspace.package\]/,/^$/s/^version = "\(.*\)"/\1/p' "$repository/Cargo.toml")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Prints each file that must change before $version is released.
find_stale_files() {
    [ "$(grep -cxF -e "version: $version" -e "appVersion: \"$version\"" "$chart/Chart.yaml")" = 2 ] ||
        echo "$chart/Chart.yaml: set version and appVersion"
    grep -A1 -xF 'name = "portolan"' "$repository/Cargo.lock" | grep -xF "version = \"$version\"" >/dev/null ||
        echo "Cargo.lock: run \`cargo update --workspace\`"
    for file in deploy/compose.yaml docs/start/install.md; do
        grep -q "localhost/portolan:${version}[} ]" "$repository/$file" || echo "$file: set the image's tag"
    done
    [ -s "$work/notes" ] || echo "CHANGELOG.md: add a section '## $version' that is not marked as unreleased"
}

notes() {
    local stale
    [ "$1" = "v$version" ] || die "the tag is $1, but Cargo.toml has the version $version; change that, or tag v$version"
    awk -v version="$version" '/^## / { inside = $2 == version && !/unreleased/; next } inside' "$repository/CHANGELOG.md" >"$work/notes"
    stale=$(find_stale_files)
    [ -z "$stale" ] || die "these files are not ready for $version:"$'\n'"$stale"
    cat "$work/notes"
}

check_portable() {
    local glibc
    glibc=$(glibc_of "$1")
    printf '%s\n' "$glibc" "$OLDEST_GLIBC" | sort -CV || die "$1 needs glibc $glibc, not $OLDEST_GLIBC; build it with portable.sh"
    ! objdump -p "$1" | grep -E '^ *(RPATH|RUNPATH) ' || die "$1 would search a directory of this machine for libraries"
}

build() {
    local executable=${2:-} image
    if [ "$system" = macos ]; then
        "$scripts/build.sh" --out "$1/files" ${executable:+--executable "$executable"}
    else
        require dpkg-deb objdump podman
        [ -n "$executable" ] || executable=$("$scripts/portable.sh" "$processor" "$scripts/pgo.sh")
        check_portable "$executable"
        "$scripts/build.sh" --out "$1/files" --executable "$executable"
        image=$("$repository/deploy/image/build.sh" --executable "$executable" --engine podman)
        podman run --rm --network none "$image" --version
        mkdir -p "$1/images"
        podman save --quiet --format oci-archive "$image" >"$1/images/$processor.tar"
    fi
    # `assemble` verifies each machine's list, and writes one for all.
    mkdir -p "$1/checksums"
    mv "$1/files/SHA256SUMS" "$1/checksums/$system-$processor"
}

check_image_name() {
    [[ $1 =~ ^[a-z0-9][a-z0-9._:/-]+$ && ${1##*/} != *:* ]] ||
        die "IMAGE must be a repository in lower case and without a tag, such as registry.example/portolan" 2
}

assemble() {
    [[ $2 =~ ^https?://[A-Za-z0-9._~:/%+-]+$ ]] || die "URL must be an http or https address without a query or a password" 2
    check_image_name "$3"
    require helm
    compgen -G "$1/checksums/*" >/dev/null || die "$1 has no build; run the step build first"
    cd "$1/files"
    rm -f portolan-chart-*.tgz
    for file in portolan*; do
        [[ $file = portolan*[-_]"$version"[-.]* ]] || die "$1/files/$file is not of $version; remove it"
    done
    diff <(sort ../checksums/*) <(sha256 portolan* | sort) >&2 || die "$1/files differs from what was built; copy or remove the files above"
    cp -R "$chart" "$work/chart"
    sed "s|^  repository: localhost/portolan\$|  repository: $3|" "$chart/values.yaml" >"$work/chart/values.yaml"
    helm package --destination "$work" "$work/chart" >/dev/null
    mv "$work/portolan-$version.tgz" "portolan-chart-$version.tgz"
    sed "s|^url=''\$|url='$2'|" "$scripts/install.sh" >install.sh
    chmod +x install.sh
    sha256 install.sh portolan* | tee SHA256SUMS
}

push() {
    local list=localhost/portolan-list:$$
    check_image_name "$2"
    require podman
    compgen -G "$1/images/*.tar" >/dev/null || die "$1/images has no image; run the step build first"
    {
        podman manifest create "$list"
        for archive in "$1"/images/*.tar; do podman manifest add "$list" "oci-archive:$archive"; done
        podman manifest push --all --rm --digestfile "$work/digest" "$list" "docker://$2:$version"
    } >&2
    printf '%s\n' "$(<"$work/digest")"
}

case " $* " in *" -h "* | *" --help "*) echo "$usage" && exit ;; esac
case ${1:-}:$# in
notes:2 | build:[23] | assemble:4 | push:3) "$@" ;;
*) die "$usage" 2 ;;
esac
