//! Grouped `--help` output, command suggestions, and man pages.

use anyhow::Context;
use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use std::path::Path;

/// Commands that are not listed appear in the last group.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Local cluster", &["up", "down", "host", "image", "kubeconfig", "envtest"]),
    (
        "Cluster administration",
        &[
            "deploy",
            "status",
            "check",
            "access",
            "members",
            "federation",
            "upgrade",
            "backup",
            "restore",
            "recover",
            "volume",
            "orphans",
            "thaw",
            "encryption",
            "gateway",
            "simulate",
            "chaos",
            "support-bundle",
        ],
    ),
    (
        "Workloads (kubectl-compatible)",
        &["get", "describe", "logs", "exec", "top", "create", "apply", "scale", "delete"],
    ),
    ("Hosts", &["pki", "serve", "reset"]),
    ("Other", &["version", "completion", "bench"]),
];

/// Makes the root command's help list its subcommands in groups.
#[must_use]
pub fn grouped(root: Command) -> Command {
    let title = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();

    let shown = || root.get_subcommands().filter(|command| !command.is_hide_set());
    let width = shown().map(|command| command.get_name().len()).max().unwrap_or(0);
    let line = |command: &Command| {
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        format!("  {literal}{:width$}{literal:#}  {about}\n", command.get_name())
    };

    let mut groups = String::new();
    for (name, commands) in GROUPS {
        groups.push_str(&format!("{title}{name}:{title:#}\n"));
        groups.extend(commands.iter().filter_map(|name| shown().find(|command| command.get_name() == *name)).map(line));
        groups.push('\n');
    }

    let others = shown().filter(|command| !GROUPS.iter().any(|(_, names)| names.contains(&command.get_name())));
    groups.insert_str(groups.len().saturating_sub(1), &others.map(line).collect::<String>());

    root.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{groups}{title}Options:{title:#}\n{{options}}{{after-help}}"
    ))
}

/// Adds the closest raftsman or kubectl verb to an unknown-subcommand error. `verb` is what the user typed.
#[must_use]
pub fn with_suggestion(mut error: clap::Error, verb: &str, root: &Command) -> clap::Error {
    let is_about_verb =
        matches!(error.get(ContextKind::InvalidSubcommand), Some(ContextValue::String(arg)) if arg == verb);
    if error.kind() == ErrorKind::InvalidSubcommand && is_about_verb {
        let known = root.get_subcommands().filter(|command| !command.is_hide_set()).map(Command::get_name);
        let closest =
            known.chain(crate::kubectl::VERBS).map(|name| (strsim::damerau_levenshtein(name, verb), name)).min();
        // Scale the threshold with the length, because nearly all short words are close to each other.
        if let Some((_, name)) = closest.filter(|(distance, _)| *distance <= verb.len().min(8) / 3) {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(vec![name.to_owned()]));
        }
    }

    error
}

/// Writes a man page for the binary and for each subcommand.
///
/// # Errors
///
/// Fails if the directory is not writable.
pub fn write_man_pages(root: Command, directory: &Path) -> anyhow::Result<()> {
    clap_mangen::generate_to(root, directory)
        .with_context(|| format!("{}: failed to write man pages", directory.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Subcommand;

    #[test]
    fn suggests_command_for_typo() {
        let root = crate::Command::augment_subcommands(Command::new("raftsman"));
        for (verb, expected) in
            [("gte", Some("get")), ("rolout", Some("rollout")), ("describ", Some("describe")), ("frobnicate", None)]
        {
            let error = root.clone().try_get_matches_from(["raftsman", verb]).unwrap_err();
            let message = with_suggestion(error, verb, &root).to_string();
            match expected {
                Some(expected) => assert!(message.contains(&format!("'{expected}'")), "{message}"),
                None => assert!(!message.contains("similar"), "{message}"),
            }
        }
    }

    #[test]
    fn each_command_has_a_page() {
        let root = crate::Command::augment_subcommands(Command::new("raftsman"));
        let dir = tempfile::tempdir().unwrap();
        write_man_pages(root, dir.path()).unwrap();
        let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
        assert!(read("raftsman.1").contains("raftsman\\-get(1)"), "{}", read("raftsman.1"));
        assert!(read("raftsman-members-token-create.1").contains("ttl"));
        assert!(write_man_pages(Command::new("x"), &dir.path().join("none")).is_err());
    }
}
