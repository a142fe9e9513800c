//! The arguments of `up` when a container restarts.

use std::ffi::OsString;

/// Flags with a value that `up` rejects, or applies over the user's later changes, once the cluster exists.
const CREATION_FLAGS: [&str; 5] = ["--masters", "--nodes", "--simulated-nodes", "--backend", "--restore"];
/// The same, without a value.
const CREATION_SWITCHES: [&str; 2] = ["--sample", "--tiebreaker"];

/// Removes the flags that apply only to the first start. A container's arguments cannot be changed, so `--nodes 1`
/// would otherwise keep it from ever starting again after `raftsman host add`.
pub(super) fn for_restart(arguments: Vec<OsString>) -> Vec<OsString> {
    let mut kept = Vec::new();
    let mut arguments = arguments.into_iter();

    while let Some(argument) = arguments.next() {
        let text = argument.to_str().unwrap_or_default();
        let flag = text.split_once('=').map_or(text, |(flag, _)| flag);

        if CREATION_FLAGS.contains(&text) {
            // The value is the next argument.
            arguments.next();
        } else if !CREATION_FLAGS.contains(&flag) && !CREATION_SWITCHES.contains(&flag) {
            kept.push(argument);
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restart_drops_creation_flags_with_their_values() {
        let line = "--nodes 1 --name web --masters=3 --sample --federation 2 --restore /backup --timeout=9";
        let kept = for_restart(line.split(' ').map(OsString::from).collect());

        assert_eq!(kept, ["--name", "web", "--federation", "2", "--timeout=9"]);
    }
}
