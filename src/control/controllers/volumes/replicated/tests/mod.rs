mod cluster;
mod fixture;
mod growth;
mod model;
