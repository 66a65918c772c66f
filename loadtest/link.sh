# For benchmarks over real TCP: an emulated link to the network namespace `far`, in which the upstream runs.
# Source it in the script's own network and mount namespaces, from its temporary directory.
# shellcheck shell=bash

export NO_PROXY='*' no_proxy='*'
mkdir -p /run/netns
mount -t tmpfs netns /run/netns
ip link set lo up
printf '%s\n' '127.0.0.1 localhost' '10.0.0.2 registry.test' '10.0.0.3 auth.test' '10.0.0.4 cdn.test' >hosts
mount --bind hosts /etc/hosts

connect() { # ROUND_TRIP_MS MBIT LOSS_PERCENT
    start link "${loadtest%/*}/test-link" --round-trip-ms "$1" --mbit "$2" --loss-percent "$3"
    until_ready link ip link show far
    ip netns add far
    ip link set far netns far
    ip address add 10.0.0.1/24 dev near
    ip link set near txqueuelen 20000 up
    ip -n far link set far txqueuelen 20000 up
    ip -n far link set lo up
    for host in 2 3 4; do ip -n far address add "10.0.0.$host/32" dev far; done
    ip -n far route add 10.0.0.1 dev far congctl "${CONGESTION:-cubic}"
    # Like a CDN, the sender has buffers that fill the link.
    ip netns exec far sysctl -qw net.ipv4.tcp_wmem='4096 16384 33554432'
}

disconnect() {
    stop link || true
    ip netns delete far
}

median() { sort -n "$1" | awk '{ values[NR] = $1 } END { print values[int((NR + 1) / 2)] }'; }
