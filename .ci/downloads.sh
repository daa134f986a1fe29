#!/usr/bin/env bash
# Keeps track of the tools in target/downloads. Scripts source this file at the top of the repository, with `set -e`.
#
# A directory proves nothing: an installation can be interrupted, and the CI workflow's cache deletes files but keeps
# their directories. So each installation ends with a list of its files, and starts over if one of them is missing.

downloads=$PWD/target/downloads

# is_installed DIRECTORY: succeeds if an installation there has finished, and still has all its files.
is_installed() {
    local file
    [ -s "$1/installed" ] || return 1
    while IFS= read -r file; do
        [[ -f $1/$file || -L $1/$file ]] || return 1
    done <"$1/installed"
}

# ensure_installed NAME COMMAND...: runs the command, which installs into $downloads/NAME, unless that is complete.
ensure_installed() {
    local directory=$downloads/${1:?}
    if is_installed "$directory"; then
        return
    fi
    # Installers refuse the remains of an installation, or take them for a complete one.
    rm -rf "$directory"
    "${@:2}"
    (cd "$directory" && find . ! -type d ! -path ./installed.part) >"$directory/installed.part"
    mv "$directory/installed.part" "$directory/installed"
}

# ensure_crate CRATE VERSION [OPTION...]: builds its program with the dev profile into $downloads/CRATE-VERSION/bin.
ensure_crate() {
    ensure_installed "$1-$2" env CARGO_PROFILE_DEV_DEBUG=false \
        cargo install --locked --quiet --debug --root "$downloads/$1-$2" --version "=$2" "${@:3}" "$1"
}
