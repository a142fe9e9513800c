mod history;
mod policy;
mod simulation;
mod state;
