#!/bin/sh
# Downloads Portolan for this machine, verifies its checksum, and installs it without root. Run it again to upgrade.
set -eu

# release.sh fills in the address of the release that this script belongs to.
url=''

usage="usage: install.sh [--prefix DIR] [--url URL | --uninstall]
  --prefix DIR  install into DIR/bin and DIR/share [default: ~/.local, or /usr/local for root]
  --url URL     mirror or local directory with the archives and SHA256SUMS${url:+ [default: $url]}
  --uninstall   remove the files that this script installed, and no data"
# Lists the installed files in `share` and Portolan's own directories, each after its content.
LIST=share/doc/portolan/installed-files

die() {
    printf 'error: %s\n' "$1" >&2
    exit "${2:-1}"
}

has() { command -v "$1" >/dev/null; }

print_platform() {
    system=$(uname -s | sed 's/Linux/linux/; s/Darwin/macos/')
    processor=$(uname -m | sed 's/arm64/aarch64/')
    # Under Rosetta, uname names the emulated processor.
    if [ "$system" = macos ] && [ "$(sysctl -n hw.optional.arm64 2>/dev/null)" = 1 ]; then processor=aarch64; fi
    echo "$system-$processor"
}

without_password() { printf '%s\n' "$1" | sed 's|://.*@|://|'; }

# The shell leaves a tilde as it is in quotes and after `=`.
expand_home() {
    case $1 in
    \~ | \~/*) printf '%s\n' "$HOME${1#?}" ;;
    *) printf '%s\n' "$1" ;;
    esac
}

download() {
    if [ "${url#*://}" = "$url" ]; then
        cp -- "$url/$1" "$work/$1"
    elif has curl; then
        curl --fail --silent --show-error --location --proto-redir "=https,${url%%:*}" --retry 2 --connect-timeout 30 \
            --speed-time 60 --output "$work/$1" "$url/$1"
    elif has wget; then
        log=$(wget -T 60 -t 3 -O "$work/$1" "$url/$1" 2>&1) || { printf '%s\n' "$log" | tail -n 2 >&2 && false; }
    else
        die "install curl or wget"
    fi || die "cannot download $1 from $(without_password "$url"); nothing was installed. Check the address, or name a mirror with --url"
}

sha256() { if has sha256sum; then sha256sum; else shasum -a 256; fi | cut -d' ' -f1; }

# Unpacks this machine's archive into $work, if its checksum is right.
fetch_archive() {
    platform=$(print_platform)
    download SHA256SUMS
    sums=$(tr -d '\r' <"$work/SHA256SUMS")
    if printf '%s\n' "$sums" | grep -qvE '^[0-9a-f]{64}  .'; then
        die "SHA256SUMS is damaged; nothing was installed. Try again, or use another mirror"
    fi
    entry=$(printf '%s\n' "$sums" | grep -E -m 1 "  portolan-[0-9A-Za-z.+-]+-${platform}[.]tar[.]gz\$") ||
        die "SHA256SUMS lists no archive for $platform; in a checkout, run \`cargo install --locked --path deploy/cli\`"
    archive=${entry##* }
    download "$archive"
    [ "$(sha256 <"$work/$archive")" = "${entry%% *}" ] ||
        die "$archive does not match its checksum in SHA256SUMS; nothing was installed. Try again, or use another mirror"
    tar -xzf "$work/$archive" -C "$work" --strip-components 1 || die "cannot unpack $archive; nothing was installed"
}

# Removes what the last installation listed. A directory stays if it holds other files.
remove_listed_files() {
    paths=$(grep '^share/' "$prefix/$LIST") || return
    printf '%s\n' "$paths" | while IFS= read -r path; do
        if [ -d "$prefix/$path" ]; then
            rmdir "$prefix/$path" 2>/dev/null || true
        else
            rm -f "$prefix/$path" || exit
        fi
    done
}

uninstall() {
    [ -e "$prefix/$LIST" ] || die "this script installed nothing in $prefix; name the directory with --prefix"
    { rm -f "$prefix/bin/portolan" && remove_listed_files; } || die "cannot remove all files; run this as the user who installed them"
    echo "Removed Portolan from $prefix. Data directories are kept, and running gateways are not stopped."
}

main() {
    is_uninstall=false
    if [ "$(id -u)" = 0 ]; then prefix=/usr/local; else prefix=${HOME:+$HOME/.local}; fi
    while [ $# -gt 0 ]; do
        case $1 in
        -h | --help) echo "$usage" && exit ;;
        --uninstall) is_uninstall=true && shift && continue ;;
        --prefix=* | --url=*) option=${1%%=*} value=${1#*=} && shift ;;
        --prefix | --url) option=$1 value=${2:-} && shift $(($# > 1 ? 2 : 1)) ;;
        *) die "unknown argument $1; see --help" 2 ;;
        esac
        [ -n "$value" ] || die "$option needs a value; see --help" 2
        if [ "$option" = --url ]; then url=$(expand_home "$value"); else prefix=$(expand_home "$value"); fi
    done
    [ -n "$prefix" ] || die "HOME is not set; name a directory with --prefix" 2
    if $is_uninstall; then
        uninstall
        return
    fi
    url=${url#file://}
    url=${url%/}
    [ -n "$url" ] || die "this copy of the script belongs to no release; name one with --url" 2
    [ "${url#*://}" != "$url" ] || [ -d "$url" ] ||
        die "--url must be the directory with SHA256SUMS and the archives, or their address with https://" 2
    has sha256sum || has shasum || die "install sha256sum or shasum"
    { has tar && has gzip; } || die "install tar and gzip"

    umask 022
    # Beside the destination: a rename then replaces even a running executable in one step, and /tmp may forbid execution.
    { mkdir -p "$prefix/bin" && prefix=$(CDPATH='' cd "$prefix" && pwd) && work=$(mktemp -d "$prefix/bin/.portolan.XXXXXX"); } ||
        die "cannot write to $prefix/bin; name another directory with --prefix"
    trap 'rm -rf "$work"' EXIT
    trap 'exit 1' HUP INT TERM
    fetch_archive
    version=$("$work/bin/portolan" --version) ||
        die "the executable does not run here; nothing was installed. On Linux, it needs glibc 2.28 or newer"
    # A later release may have fewer files. A tarball that was unpacked by hand has pages, but no list.
    remove_listed_files 2>/dev/null || true
    rm -rf "$prefix/share/doc/portolan/docs" "$prefix"/share/man/man1/portolan-*.1.gz 2>/dev/null || true
    (cd "$work" && touch "$LIST" && find share -depth \( -type f -o -path '*portolan*' \) >"$LIST")
    cp -R "$work/share/." "$prefix/share/" || echo "warning: the manual and completions in $prefix/share are incomplete" >&2
    if [ -e "$prefix/bin/portolan" ]; then is_upgrade=true; else is_upgrade=false; fi
    mv -f "$work/bin/portolan" "$prefix/bin/"

    if $is_upgrade; then
        echo "Replaced $prefix/bin/portolan with $version. Read $prefix/share/doc/portolan/CHANGELOG.md, then restart running gateways."
        return
    fi
    echo "Installed $version as $prefix/bin/portolan. To start a gateway:"
    [ "$(command -v portolan)" = "$prefix/bin/portolan" ] || echo "  export PATH=\"$prefix/bin:\$PATH\""
    echo "  OPENAI_API_KEY=sk-... portolan serve"
}

# The braces keep a partly downloaded script from running.
{ main "$@"; }
