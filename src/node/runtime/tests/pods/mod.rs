//! Pod tests against the real kernel. Require root.

mod app_armor;
mod bench;
mod common;
mod full_disk;
mod isolation;
mod lifecycle;
mod netns;
mod output;
mod release;
mod rootfs;
mod seccomp;
mod secrets;
mod shared_pid;
mod shutdown;
mod streams;
mod supervisor_death;
mod survival;
mod unified;
mod usage;
mod userns;
