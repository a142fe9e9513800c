mod render;
mod state;
