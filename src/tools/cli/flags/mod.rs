//! kubectl-compatible flags shared by several commands.

mod boolean;
mod cascade;
mod dry_run;
mod leading;
#[cfg(test)]
mod tests;
mod validate;

pub use boolean::with_boolean_values;
pub use cascade::{Cascade, Deletion};
pub use dry_run::DryRun;
pub use leading::{flag_len, move_leading_flags, subcommand_index};
pub use validate::Validate;
