mod access;
mod directories;
pub(super) mod volumes;
