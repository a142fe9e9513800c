mod history;
mod policy;
mod simulation;
