mod follow;
mod logs;
mod resume;
mod retained;
mod search;
