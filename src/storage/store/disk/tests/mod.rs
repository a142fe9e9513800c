pub(super) mod disk;
mod kill;
