# The Debian packages that the checks need, in addition to cargo and a C compiler.
# shellcheck shell=bash

# Programs, each with its package if the name differs.
declare -A tools=(
    [curl]='' [jq]='' [docker-registry]='' [skopeo]='' [podman]='' [buildah]='' [containerd]='' [runc]='' [haproxy]='' [nginx]=nginx-light [iptables]=''
    [docker-compose]='' [chromium]='' [promtool]=prometheus [openssl]='' [wrk]='' [faketime]=''
    [docker]=docker.io [dockerd]=docker.io [ip]=iproute2 [unshare]=util-linux [venv]=python3-venv [busybox]=busybox-static
    [lintian]='' [dpkg-shlibdeps]=dpkg-dev [systemd-analyze]=systemd [mkfs.ext4]=e2fsprogs [boto3]=python3-boto3
)

has_tool() { # PROGRAM
    case $1 in
    venv) /usr/bin/python3 -c 'import ensurepip' ;;
    boto3) /usr/bin/python3 -c 'import boto3' ;;
    # `ldd` succeeds for dynamically linked programs, which cannot run inside an image.
    busybox) command -v busybox && ! ldd "$(command -v busybox)" ;;
    *) command -v "$1" ;;
    esac >/dev/null 2>&1
}

install_tools() {
    local missing=() tool
    for tool in "${!tools[@]}"; do
        has_tool "$tool" || missing+=("${tools[$tool]:-$tool}")
    done
    ((${#missing[@]})) || return 0
    echo "installing ${missing[*]}"
    install_packages "${missing[@]}"
}

# In a subshell that ignores signals, because partly installed packages would block later installations.
install_packages() ( # PACKAGE...
    trap '' INT TERM
    policy=/usr/sbin/policy-rc.d placed='' status=0
    # Only one script installs packages at a time.
    exec {lock}>/tmp/roadstead-packages.lock
    flock "$lock"
    # Prevents that the packages start their services.
    if [[ ! -e $policy ]]; then
        printf '#!/bin/sh\nexit 101\n' >$policy
        chmod +x $policy
        placed=1
    fi
    output=$({ apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends "$@"; } 2>&1 </dev/null) || status=$?
    if [[ -n $placed ]]; then rm -f $policy; fi
    if ((status != 0)); then tail -n 40 <<<"$output"; fi
    exit $status
)

# Unpacks packages of another Debian release into a directory, for other versions of programs. The system's package lists
# and packages stay as they are.
unpack_from_debian() ( # SUITE DIRECTORY PACKAGE...
    suite=$1 directory=$2 work=$(mktemp -d)
    shift 2
    trap 'rm -rf "$work"' EXIT
    cd "$work" || exit
    mkdir -p lists/partial cache
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian $suite main" >sources.list
    options=(
        -qq -o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=/dev/null -o "Dir::State::Lists=$work/lists"
        -o "Dir::Cache=$work/cache" -o Dir::State::status=/dev/null -o APT::Sandbox::User=root
    )
    apt-get "${options[@]}" update
    apt-get "${options[@]}" download "$@"
    rm -rf "$directory"
    for package in *.deb; do dpkg --extract "$package" "$directory"; done
)
