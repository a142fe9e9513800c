//! Clients of load balancers hear of it when a machine on their way dies: their connections are reset, and they ask again.
//!
//! A carrier of addresses tells one other node of their connections, its witness, who tickles them if the carrier falls silent. Those
//! that lead to pods of another machine that falls silent the carrier ends itself.

mod service;
mod teller;

pub use service::WitnessService;
pub use teller::Teller;

#[cfg(test)]
mod tests;
