//! Copies new blocks to a master.
