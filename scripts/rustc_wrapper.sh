#!/usr/bin/env bash
# Runs rustc unchanged. Only this file's path matters; see use_script_settings in rust.sh.
# Not sh: dash drops variables with a hyphen in their name, such as CARGO_BIN_EXE_raftsman-test-supervisor.
exec "$@"
