# The programs under test: by default those that the build of the tests makes. ROADSTEAD_BIN and ROADSTEAD_LOADTEST_BIN
# override them; the default of the second is in the directory of the first.
# shellcheck shell=bash

built=$(cd "$here/.." && realpath -m "${CARGO_TARGET_DIR:-target}")/debug
export ROADSTEAD_BIN=${ROADSTEAD_BIN:-$built/roadstead}
export ROADSTEAD_LOADTEST_BIN=${ROADSTEAD_LOADTEST_BIN:-$(dirname "$ROADSTEAD_BIN")/roadstead-loadtest}
roadstead=$ROADSTEAD_BIN loadtest=$ROADSTEAD_LOADTEST_BIN
for binary in "$roadstead" "$loadtest"; do
    [[ -x $binary ]] || { echo "$binary not found: build it with \`cargo build --workspace --tests --bin roadstead --bin test-bucket\`"; exit 1; }
done
