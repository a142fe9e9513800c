mod index;
mod matrix;
