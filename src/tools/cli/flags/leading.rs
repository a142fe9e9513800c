//! Supports flags before the subcommand, as kubectl does: `raftsman -n web get pods`.

use clap::{Args, Command};
use raftsman_client::kubeconfig::Target;

/// Moves [`Target`] flags from before the subcommand to after it and any nested subcommands (`members list`), where
/// clap expects them.
pub fn move_leading_flags(args: Vec<String>, root: &Command) -> Vec<String> {
    let Some(end) = subcommand_index(&args).filter(|end| *end > 1) else { return args };
    let mut last = end;
    let mut command = root.find_subcommand(&args[end]);
    while let Some(inner) = command.and_then(|command| command.find_subcommand(args.get(last + 1)?)) {
        command = Some(inner);
        last += 1;
    }
    [&args[..1], &args[end..=last], &args[1..end], &args[last + 1..]].concat()
}

/// Index of the subcommand. `None` if there is none, or if a flag before it is not one of [`Target`]; the parser
/// reports that.
pub fn subcommand_index(args: &[String]) -> Option<usize> {
    let target_flags = Target::augment_args(Command::new("flags"));
    let mut index = 1;
    while args.get(index)?.starts_with('-') {
        index += flag_len(&target_flags, &args[index])?;
    }
    Some(index)
}

/// Number of arguments that a flag occupies: 2 if its value follows separately, otherwise 1. `None` if the command has
/// no such flag.
pub fn flag_len(command: &Command, word: &str) -> Option<usize> {
    let (arg, attached) = match word.strip_prefix("--") {
        Some(long) => {
            let (name, value) = long.split_once('=').map_or((long, None), |(name, value)| (name, Some(value)));
            (command.get_arguments().find(|arg| arg.get_long() == Some(name))?, value.is_some())
        }
        None => {
            // In a group of short flags such as `-it`, the last may take a value.
            let letters: Vec<char> = word.chars().skip(1).collect();
            let find_arg = |letter: &char| command.get_arguments().find(|arg| arg.get_short() == Some(*letter));
            let takes_value = |letter: &char| find_arg(letter).is_none_or(|arg| arg.get_action().takes_values());
            let index = letters.iter().position(takes_value).unwrap_or(letters.len().checked_sub(1)?);
            (find_arg(&letters[index])?, index + 1 < letters.len())
        }
    };

    Some(if attached || !arg.get_action().takes_values() || arg.is_require_equals_set() { 1 } else { 2 })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Subcommand;

    #[test]
    fn moves_leading_flags_after_subcommand() {
        let root = crate::Command::augment_subcommands(Command::new("x"));
        let moved = |line: &str| move_leading_flags(line.split(' ').map(str::to_owned).collect(), &root).join(" ");

        for (line, expected) in [
            ("x -n web get pods", "x get -n web pods"),
            ("x --context=c -nweb exec p -- ls", "x exec --context=c -nweb p -- ls"),
            ("x --insecure-skip-tls-verify -s u get -n a", "x get --insecure-skip-tls-verify -s u -n a"),
            ("x --kubeconfig k members list", "x members list --kubeconfig k"),
            ("x -n web create secret generic s", "x create secret generic -n web s"),
            ("x -n web top pods", "x top pods -n web"),
            ("x get -n web", "x get -n web"),
            ("x --help", "x --help"),
            ("x -n web", "x -n web"),
            ("x --odd get", "x --odd get"),
            ("x - get", "x - get"),
        ] {
            assert_eq!(moved(line), expected);
        }
    }
}
