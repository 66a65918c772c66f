# Provokes failures of pulls, and compares what the clients print with the page "My pull fails".
# shellcheck shell=bash

# The quoted text in a column of the row with this cause.
documented_message() { # CAUSE COLUMN
    grep -F "| **$1" "$here/../docs/users/my-pull-fails.md" | cut -d '|' -f "$(($2 + 1))" | cut -d '`' -f 2 | grep .
}

fails_with() { # TEXT COMMAND...
    local output
    output=$("${@:2}" 2>&1) && return 1
    echo "$output"
    [[ -n $1 && $output == *"$1"* ]]
}

check_message_of_docker_podman_and_skopeo() { # CAUSE IMAGE
    local text
    text=$(documented_message "$1" 1)
    check "$1: docker" fails_with "$text" docker pull -q "$2"
    check "$1: podman" fails_with "$text" podman pull -q "$2"
    check "$1: skopeo" fails_with "$text" skopeo inspect --raw "docker://$2"
}

check_messages() { # CAUSE IMAGE [OPTION-OF-CTR...]
    check_message_of_docker_podman_and_skopeo "$1" "$2"
    check "$1: containerd" fails_with "$(documented_message "$1" 2)" ctr images pull --plain-http "${@:3}" "$2"
}

as_admin() { # ARGUMENT...
    "$roadstead" "$@" --url "http://$gateway" --token-file "$work/data/admin-token"
}

# Needs a server whose pulls need no token. Restarts the upstream.
failures_without_token() {
    as_admin upstream rules 1 --set 'deny library/secret' >/dev/null
    check_messages "No upstream has the image" "$prefix/library/tiny:absent"
    check_messages "The number in the prefix is wrong" "${prefix%/*}/9/library/tiny:1"
    check_messages "A rule denies the image" "$prefix/library/secret:1"
    stop registry || true
    check_messages "The upstream fails" "$prefix/library/uncached:1"
    start_registry
}

# Needs a server whose pulls need a token, and the credential helper in PATH.
failures_with_token() {
    local token client
    check_messages "The client sent no token" "$prefix/library/tiny:1"
    token=$(as_admin token create laptop --output json | jq -r .token)
    ROADSTEAD_TOKEN=$token "$roadstead" login --url "http://$gateway" >/dev/null
    as_admin token revoke laptop >/dev/null
    check_message_of_docker_podman_and_skopeo "The helper got no password" "$prefix/library/tiny:1"
    "$roadstead" logout --url "http://$gateway" >/dev/null

    token=$(as_admin token create job --output json | jq -r .token)
    for client in docker podman; do "$client" login --username ci --password-stdin "$gateway" <<<"$token" &>/dev/null; done
    as_admin token revoke job >/dev/null
    check_messages "The token is unknown" "$prefix/library/tiny:1" --user "ci:$token"
    for client in docker podman; do "$client" logout "$gateway" >/dev/null; done
}
