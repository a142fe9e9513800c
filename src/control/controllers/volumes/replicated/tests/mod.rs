mod cluster;
mod model;
