mod apply;
mod conflict;
mod merge;
