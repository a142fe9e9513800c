mod cluster;
mod fixture;
mod model;
