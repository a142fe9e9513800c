//! Boolean flags as kubectl accepts them: `--force`, `--force=true` and `--force=false`.

use clap::{Arg, ArgAction, Command};

/// Lets every switch of `command` and its subcommands take an optional `=true` or `=false`. If a flag is repeated, the
/// last one wins.
pub fn with_boolean_values(command: Command) -> Command {
    command.args_override_self(true).mut_args(allow_boolean_value).mut_subcommands(with_boolean_values)
}

fn allow_boolean_value(arg: Arg) -> Arg {
    if !matches!(arg.get_action(), ArgAction::SetTrue) {
        return arg;
    }
    arg.action(ArgAction::Set)
        .num_args(0..=1)
        .require_equals(true)
        .value_parser(clap::value_parser!(bool))
        .default_value("false")
        .default_missing_value("true")
        .value_name("BOOL")
        .hide_default_value(true)
        .hide_possible_values(true)
}
