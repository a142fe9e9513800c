//! `raftsman get`: prints server-side tables or whole objects. With `-w`, watches for changes and fails over between
//! masters.

mod client_table;
mod command;
mod list;
mod sort;
mod table;
mod watch;

pub use command::{GetOptions, run};

#[cfg(test)]
mod tests;
