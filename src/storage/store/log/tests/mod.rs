mod crash;
mod kill;
mod log;
