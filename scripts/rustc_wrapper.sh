#!/bin/sh
# Runs rustc unchanged. Only this file's path matters; see use_script_settings in rust.sh.
exec "$@"
