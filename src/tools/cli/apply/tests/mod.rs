mod apply;
mod conflict;
mod keyed_items;
mod merge;
