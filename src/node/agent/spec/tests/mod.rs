mod env;
mod spec;
