# What the scripts of the job real-registries share: which failed pulls stop a release, and how results are reported.
# A script sets $image, and defines `pull_directly`, which pulls that image without Roadstead.
# shellcheck shell=bash

passed=0 failed=0

# Writes a line to the log, where GitHub turns a warning or an error into an annotation, and to the summary of the job.
report() { # ok|warning|error MESSAGE
    case $1 in
    ok) passed=$((passed + 1)) && echo "   ok      $image: $2" ;;
    warning) echo "::warning::$image: $2" ;;
    error) failed=$((failed + 1)) && echo "::error::$image: $2" ;;
    esac
    echo "- **$1** \`$image\`: $2" >>"${GITHUB_STEP_SUMMARY:-/dev/null}"
}

# Runs a command, and keeps its error message.
attempt() { timeout 5m "$@" 2>"$work/error"; }
last_error() { tail -n 1 "$work/error" | cut -c 1-600; }

# Reports the last failure, and succeeds, if it was caused by a wrong digest.
report_wrong_digest() { # WHAT
    grep -qiE 'digest did not match|does not match .*digest|unexpected commit digest' "$work/error" &&
        report error "$1 returned bytes with a wrong digest: $(last_error)"
}

# Runs a command that does not involve Roadstead. If it fails, there is nothing to compare Roadstead with.
directly() { # COMMAND...
    "$@" && return
    report_wrong_digest "the direct pull" || report warning "not checked, because the direct pull failed: $(last_error)"
    return 1
}

# Runs a command that needs both Roadstead and the registry. Roadstead is at fault if the command fails twice, and a direct
# pull works after each failure. That rules out a lost connection, and an outage or a rate limit that has only just begun.
through_roadstead() { # WHAT COMMAND...
    local what=$1 try error
    shift
    for try in first last; do
        "$@" && return
        report_wrong_digest "$what" && return 1
        error=$(last_error)
        directly pull_directly || return 1

        if [[ $try == first ]]; then
            report warning "$what failed, and is tried again: $error"
            # Some registries limit the requests per second, and Roadstead pauses an upstream that has failed.
            sleep 5
        fi
    done
    report error "$what failed, although a direct pull works: $error"
    return 1
}
