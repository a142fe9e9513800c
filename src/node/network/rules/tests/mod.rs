mod diff;
mod extreme;
mod render;
