//! Renders clap's command tree as Markdown.

use super::escape;
use clap::{Arg, ArgAction, Command};

/// The help heading of the connection flags. Most commands have them, so they are listed once.
const CONNECTION_HEADING: &str = "Cluster";

/// `root` must not have been built: that copies global flags into every subcommand.
pub fn render(root: &Command) -> String {
    let mut commands: Vec<&Command> = subcommands(root).collect();
    commands.sort_by(|a, b| a.get_name().cmp(b.get_name()));

    let links: Vec<String> = commands.iter().map(|command| format!("[{0}](#{0})", command.get_name())).collect();
    let mut page = format!("\n## Commands\n\n{}\n", links.join(", "));

    let mut connection_flags = Vec::new();
    for command in commands {
        page += &format!("\n### {}\n\n{}\n", command.get_name(), summary(command));
        let items = list_items(command, command.get_name(), &mut connection_flags);
        if !items.is_empty() {
            page += &format!("\n{}\n", items.join("\n"));
        }
    }

    format!("{page}\n## Connection flags\n\n{}\n", connection_flags.join("\n"))
}

/// The arguments of a command, then its subcommands as nested lists. Connection flags go to `connection_flags` instead.
fn list_items(command: &Command, path: &str, connection_flags: &mut Vec<String>) -> Vec<String> {
    let mut items = Vec::new();
    for argument in command.get_arguments().filter(|argument| !argument.is_hide_set()) {
        let item = format!("- `{}`: {}", syntax(argument), description(argument));
        if !is_connection_flag(argument) {
            items.push(item);
        } else if !connection_flags.contains(&item) {
            connection_flags.push(item);
        }
    }

    for subcommand in subcommands(command) {
        let path = format!("{path} {}", subcommand.get_name());
        items.push(format!("- **{path}**: {}", summary(subcommand)));
        items.extend(list_items(subcommand, &path, connection_flags).iter().map(|item| format!("  {item}")));
    }

    items
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set())
}

fn is_connection_flag(argument: &Arg) -> bool {
    argument.get_help_heading() == Some(CONNECTION_HEADING)
}

fn summary(command: &Command) -> String {
    let about = command.get_about().unwrap_or_else(|| panic!("the command {} has no help", command.get_name()));
    let mut summary = format!("{}.", escape(about.to_string().trim_end_matches('.')));
    if command.get_arguments().any(is_connection_flag) {
        summary += " Accepts the [connection flags](#connection-flags).";
    }
    summary
}

/// Such as `-f, --filename FILE...`, `--dry-run[=MODE]` or `NAME`.
fn syntax(argument: &Arg) -> String {
    let short = argument.get_short().map(|short| format!("-{short}"));
    let long = argument.get_long().map(|long| format!("--{long}"));
    let flag = short.into_iter().chain(long).collect::<Vec<_>>().join(", ");
    if !argument.get_action().takes_values() {
        return flag;
    }

    let names: Vec<&str> = argument.get_value_names().unwrap_or_default().iter().map(|name| name.as_str()).collect();
    let repeated = if matches!(argument.get_action(), ArgAction::Append) { "..." } else { "" };
    let value = format!("{}{repeated}", names.join(" "));

    if argument.is_positional() {
        value
    } else if argument.get_num_args().is_some_and(|range| range.min_values() == 0) {
        format!("{flag}[={value}]")
    } else {
        format!("{flag} {value}")
    }
}

/// The help text, with notes in brackets as in `--help`.
fn description(argument: &Arg) -> String {
    let mut parts: Vec<String> = argument.get_help().map(ToString::to_string).into_iter().collect();
    if argument.is_required_set() {
        parts.push("[required]".to_owned());
    }

    if argument.get_action().takes_values() {
        let values = argument.get_possible_values();
        let values: Vec<&str> =
            values.iter().filter(|value| !value.is_hide_set()).map(|value| value.get_name()).collect();
        if !values.is_empty() && values != ["true", "false"] {
            parts.push(format!("[values: {}]", values.join(", ")));
        }

        let defaults: Vec<_> = argument.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
        if !defaults.concat().is_empty() && !argument.is_hide_default_value_set() {
            parts.push(format!("[default: {}]", defaults.join(",")));
        }
    }

    parts.extend(argument.get_env().map(|name| format!("[env: {}]", name.to_string_lossy())));
    escape(&parts.join(" "))
}
