# Docker Hub, dhi.io, MCR and Quay under their real names, over TLS, played by the synthetic upstream. For scripts that run in their own
# network and mount namespaces.
# shellcheck shell=bash

# Starts an upstream that imitates a registry under its real host names, with a separate certificate authority.
play() { # PROFILE NETWORK CDN-HOST IMAGE HOST-NAME... [-- OPTION...]
    local profile=$1 network=$2 cdn=$3 image=$4 names=()
    shift 4
    while (($#)) && [[ $1 != -- ]]; do names+=(--host-name "$1"); shift; done
    if (($#)); then shift; fi
    mkdir -p "$work/tls/$profile"
    start "$profile" "$loadtest" upstream --profile "$profile" --listen "127.20.$network.1:443" \
        --cdn-listen "127.20.$network.2:443" --cdn-host "$cdn" --tls "$work/tls/$profile" "${names[@]}" \
        --stage-listen "127.0.0.1:500$network" --tar --image "$image=$network:10KiB,200KiB" "$@"
    until_ready "$profile" curl -fsS "http://127.0.0.1:500$network/_stage/counters"
}

# Their certificate authorities are written to $work/upstreams.pem.
start_public_registries() {
    ip link set lo up
    cat >"$work/hosts" <<HOSTS
127.0.0.1 localhost gitlab.example images.example
127.20.1.1 registry-1.docker.io auth.docker.io
127.20.1.2 production.cloudflare.docker.com
127.20.2.1 dhi.io
127.20.2.2 production.cloudflare.dhi.io
127.20.3.1 mcr.microsoft.com
127.20.3.2 eastus.data.mcr.microsoft.com
127.20.4.1 quay.io
127.20.4.2 cdn01.quay.io
HOSTS
    mount --bind "$work/hosts" /etc/hosts
    play docker-hub 1 production.cloudflare.docker.com library/alpine:3.20 registry-1.docker.io -- --realm-host auth.docker.io
    play dhi 2 production.cloudflare.dhi.io python:3.13 dhi.io
    play mcr 3 eastus.data.mcr.microsoft.com dotnet/runtime:8.0 mcr.microsoft.com
    play quay 4 cdn01.quay.io prometheus/prometheus:v3.0.0 quay.io
    cat "$work"/tls/*/ca.pem >"$work/upstreams.pem"
}
