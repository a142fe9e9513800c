mod follow;
mod logs;
mod resume;
mod search;
