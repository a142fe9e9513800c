//! The program's help: its commands by what people do with them, and manual pages.

use anyhow::Context;
use clap::Command;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use std::path::Path;

/// A command that is in none stands in the last.
const GROUPS: [(&str, &[&str]); 5] = [
    ("A cluster on this machine", &["up", "down", "host", "image", "kubeconfig"]),
    (
        "Look after a cluster",
        &[
            "status",
            "check",
            "members",
            "upgrade",
            "backup",
            "restore",
            "recover",
            "orphans",
            "thaw",
            "encryption",
            "gateway",
            "simulate",
            "chaos",
        ],
    ),
    (
        "Work in a cluster, with kubectl's words",
        &["get", "describe", "logs", "exec", "top", "create", "apply", "scale", "delete"],
    ),
    ("Hosts on real machines", &["pki", "serve"]),
    ("This program", &["version", "completion", "bench"]),
];

/// The whole command line, whose help shows its commands in groups.
#[must_use]
pub fn grouped(root: Command) -> Command {
    let (title, literal) = (*root.get_styles().get_header(), *root.get_styles().get_literal());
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

/// An error about a verb that there is not, with the one that was probably meant: ours or kubectl's. `verb` is what was typed.
#[must_use]
pub fn suggesting(mut error: clap::Error, verb: &str, root: &Command) -> clap::Error {
    let about_it =
        matches!(error.get(ContextKind::InvalidSubcommand), Some(ContextValue::String(word)) if word == verb);
    if error.kind() == ErrorKind::InvalidSubcommand && about_it {
        let known = root.get_subcommands().filter(|command| !command.is_hide_set()).map(Command::get_name);
        let near = known.chain(crate::kubectl::VERBS).map(|name| (strsim::damerau_levenshtein(name, verb), name)).min();
        // Of short words nearly all are near.
        if let Some((_, name)) = near.filter(|(distance, _)| *distance <= verb.len().min(8) / 3) {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(vec![name.to_owned()]));
        }
    }
    error
}

/// Writes a manual page for the program and for each of its commands.
///
/// # Errors
/// The directory cannot be written to.
pub fn write_pages(root: Command, directory: &Path) -> anyhow::Result<()> {
    clap_mangen::generate_to(root, directory)
        .with_context(|| format!("{}: cannot write manual pages there", directory.display()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use clap::Subcommand;

    #[test]
    fn a_slip_of_the_pen_is_answered_by_what_was_meant() {
        let root = crate::Command::augment_subcommands(Command::new("raftsman"));
        for (verb, meant) in
            [("gte", Some("get")), ("rolout", Some("rollout")), ("describ", Some("describe")), ("frobnicate", None)]
        {
            let error = root.clone().try_get_matches_from(["raftsman", verb]).unwrap_err();
            let said = suggesting(error, verb, &root).to_string();
            match meant {
                Some(meant) => assert!(said.contains(&format!("'{meant}'")), "{said}"),
                None => assert!(!said.contains("similar"), "{said}"),
            }
        }
    }

    #[test]
    fn each_command_has_a_page() {
        let root = crate::Command::augment_subcommands(Command::new("raftsman"));
        let dir = tempfile::tempdir().unwrap();
        write_pages(root, dir.path()).unwrap();
        let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
        assert!(read("raftsman.1").contains("raftsman\\-get(1)"), "{}", read("raftsman.1"));
        assert!(read("raftsman-members-token-create.1").contains("ttl"));
        assert!(write_pages(Command::new("x"), &dir.path().join("none")).is_err());
    }
}
