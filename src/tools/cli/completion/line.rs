//! Parses the command line before the word being completed.

use crate::flags::flag_len;
use clap::{Args, Command};

/// Index of the word being completed, set by the scripts of some shells. Defaults to the last word.
const INDEX_ENV: &str = "_CLAP_COMPLETE_INDEX";

/// A command line up to the cursor.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CommandLine {
    /// For example `get`, or `host` and `kill`.
    pub subcommands: Vec<String>,
    /// Arguments after the subcommands that are neither flags nor flag values.
    pub positionals: Vec<String>,
    /// All arguments after the binary's name.
    args: Vec<String>,
}

impl CommandLine {
    /// Parses this process's arguments after `--`, where the completion script puts them.
    pub(super) fn from_process_args(root: &Command) -> Self {
        let given: Vec<String> = std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
        let words = given.iter().position(|word| word == "--").map_or(&[][..], |position| &given[position + 1..]);
        let index = std::env::var(INDEX_ENV).ok().and_then(|index| index.parse().ok());
        let end = index.unwrap_or(words.len().saturating_sub(1)).min(words.len());
        Self::parse(root, &words[..end])
    }

    /// Parses the words before the cursor. The first is the binary's name.
    pub fn parse(root: &Command, words: &[String]) -> Self {
        let mut line = Self { args: words.iter().skip(1).cloned().collect(), ..Self::default() };
        let mut command = root;
        let mut position = 0;

        while let Some(word) = line.args.get(position).filter(|word| *word != "--") {
            if word.starts_with('-') && word.len() > 1 {
                position += flag_len(command, word).or_else(|| flag_len(&common_flags(), word)).unwrap_or(1);
                continue;
            }

            match command.find_subcommand(word).filter(|_| line.positionals.is_empty()) {
                Some(inner) => {
                    command = inner;
                    line.subcommands.push(word.clone());
                }
                None => line.positionals.push(word.clone()),
            }
            position += 1;
        }

        line
    }

    /// Extracts the flags of `T` typed so far. `None` if they are invalid.
    pub fn flags<T: Args>(&self) -> Option<T> {
        let command = T::augment_args(Command::new("flags").no_binary_name(true));
        let mut given = Vec::new();
        let mut position = 0;

        while let Some(word) = self.args.get(position).filter(|word| *word != "--") {
            let flag_len = flag_len(&command, word).filter(|_| word.starts_with('-') && word.len() > 1);
            let next = (position + flag_len.unwrap_or(1)).min(self.args.len());
            if flag_len.is_some() {
                given.extend_from_slice(&self.args[position..next]);
            }
            position = next;
        }

        T::from_arg_matches(&command.try_get_matches_from(given).ok()?).ok()
    }
}

/// The flags that nearly every command has.
fn common_flags() -> Command {
    raftsman_client::kubeconfig::Target::augment_args(Command::new("flags"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Subcommand;
    use raftsman_client::kubeconfig::Target;

    fn line(text: &str) -> CommandLine {
        let root = crate::Command::augment_subcommands(Command::new("x"));
        CommandLine::parse(&root, &text.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn flags_and_values_are_not_positionals() {
        for (text, subcommands, words) in [
            ("x get pods -o wide web", "get", "pods web"),
            ("x -n kube-system get -l a=b pods -A", "get", "pods"),
            ("x get --namespace=x --context c deploy", "get", "deploy"),
            ("x create secret generic s", "create secret generic", "s"),
            ("x exec -it web -- ls -l", "exec", "web"),
            ("x delete pod a get", "delete", "pod a get"),
            ("x get --server-print pods", "get", "pods"),
        ] {
            let line = line(text);
            assert_eq!(
                (line.subcommands.join(" ").as_str(), line.positionals.join(" ").as_str()),
                (subcommands, words),
                "{text}"
            );
        }
    }

    #[test]
    fn finds_target_flags_in_any_position() {
        let target: Target = line("x -n web get pods -o wide --context=c --kubeconfig /k a").flags().unwrap();
        assert_eq!((target.namespace.as_deref(), target.context.as_deref()), (Some("web"), Some("c")));
        assert_eq!(target.kubeconfig, Some("/k".into()));
    }
}
