# shellcheck shell=bash
# The Rust toolchain of the checks, and helpers for the stages that run Rust tests.
export CARGO_TERM_COLOR=never CARGO_INCREMENTAL=0
# A CI job has a fresh clone, so the compiled dependencies are kept outside it, for the next job on the same machine.
if [[ -n ${CI:-} ]]; then
    export CARGO_BUILD_BUILD_DIR=${XDG_CACHE_HOME:-$HOME/.cache}/quorate/build
    # Cargo compares only the times of sources, so it would take the build of another checkout for current.
    if ! grep -sqxF "$PWD" "$CARGO_BUILD_BUILD_DIR/checkout"; then
        find . -name target -prune -o -name '*.rs' -exec touch -c {} +
        mkdir -p "$CARGO_BUILD_BUILD_DIR"
        echo "$PWD" >"$CARGO_BUILD_BUILD_DIR/checkout"
    fi
fi
# These crates are not members of the workspace.
export separate_crates="benches/mqtt benches/peers tests/mqtt/clients/rumqttc"
# .ci/run has these modules of tests/processes, and .ci/long has all others.
export core_processes="rejoin:: faults:: disasters:: pages::"

# Another version of Rust has other lints and formats, so the checks install the version of Cargo.toml if it is missing.
rust_version=$(sed -n 's/^rust-version = "\(.*\)"$/\1/p' Cargo.toml)
has_rust() {
    [[ $(rustc --version) == "rustc $rust_version."* ]] && cargo clippy --version && cargo fmt --version
} &>/dev/null
if ! has_rust; then
    export PATH=$PWD/target/tools/rust/bin:$PATH
    if ! has_rust && ! micromamba create -qy -p "$PWD/target/tools/rust" -c conda-forge "rust=$rust_version"; then
        echo "The checks need Rust $rust_version with clippy and rustfmt. Install it with rustup, or install micromamba." >&2
        exit 2
    fi
fi

# `link_test NAME LINK [OPTION…]` builds the test target NAME with these options of cargo, and links its program to LINK.
link_test() {
    local path
    path=$(cargo test --locked "${@:3}" --test "$1" --no-run --message-format json-render-diagnostics |
        grep -oP "\"executable\":\"\\K[^\"]*/$1-[0-9a-f]+(?=\")")
    ln -s "$path" "$2"
}

# Passes the output of a test program on, and fails unless exactly so many tests have passed. A name that matches no test
# would pass otherwise.
expect_passed() {
    awk -v count="$1" '{ print; fflush() } /^test result:/ { passed += $4 } END { exit passed != count }'
}

# Passes the output of test programs on, and ends with the messages of the failed tests, which are far up in a long log.
repeat_failures() {
    awk '{ print; fflush() } /^---- .* ----$/ { kept = 25 } /^failures:$/ { kept = 0 } kept-- > 0 { failures = failures $0 "\n" }
         END { printf "%s", failures }'
}
