# Settings and functions that .ci/run and .ci/release share. Both source this file in the root of the repository.

# A test that lacks a program fails instead of being skipped.
export CI=true DISQUE_NO_SKIPS=1
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export CARGO_TARGET_DIR
# Nothing is compiled twice or debugged, so incremental state and debug information would only cost time.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_DIST_DEBUG=false
mkdir -p "$CARGO_TARGET_DIR"

step() { printf '\n== %s (at %d s)\n' "$*" "$SECONDS"; }

# cargo_test ARGUMENTS...: runs `cargo test` from the soft limit of open files that macOS has, which the tests must raise.
cargo_test() (
    ulimit -S -n 256
    cargo test "$@"
)

declare -A pids
# begin NAME COMMAND...: starts a command in the background, where it can use the processor while other tests wait.
# It gets its own process group, so that it can be stopped together with its children.
begin() {
    set -m
    "${@:2}" >"$CARGO_TARGET_DIR/$1.log" 2>&1 </dev/null &
    pids[$1]=$!
    set +m
}

# finish NAME: waits for that command, prints its output, and returns its status.
finish() {
    local status=0
    wait "${pids[$1]}" || status=$?
    unset "pids[$1]"
    cat "$CARGO_TARGET_DIR/$1.log"
    return "$status"
}

stop_background_work() {
    local pid
    for pid in "${pids[@]}"; do
        kill -- "-$pid" 2>/dev/null || true
    done
}
trap stop_background_work EXIT

# Installs the programs that the tests and the lints need, and any further ones given as PROGRAM:DEBIAN-PACKAGE.
install_programs() {
    local pair as_root missing=()
    for pair in chromium:chromium faketime:faketime ip:iproute2 nginx:nginx-light tmux:tmux g++:g++ "$@"; do
        command -v "${pair%%:*}" >/dev/null || missing+=("${pair##*:}")
    done
    [ ${#missing[@]} -gt 0 ] || return 0
    as_root=$([ "$(id -u)" = 0 ] || echo sudo)
    $as_root apt-get update --quiet
    $as_root env DEBIAN_FRONTEND=noninteractive apt-get install --yes --quiet --no-install-recommends "${missing[@]}"
}

# Installs programs that Debian lacks, given as PROGRAM:CONDA-FORGE-PACKAGE, unless they are on the PATH. Needs micromamba then.
install_conda_programs() {
    local pair program prefix
    for pair; do
        program=${pair%%:*}
        ! command -v "$program" >/dev/null || continue
        prefix=$CARGO_TARGET_DIR/conda/${pair#*:}
        if [ ! -x "$prefix/bin/$program" ]; then
            command -v micromamba >/dev/null || { echo "install $program, or micromamba to fetch it" >&2 && return 1; }
            micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "${pair#*:}"
        fi
        PATH=$PATH:$prefix/bin
    done
}
