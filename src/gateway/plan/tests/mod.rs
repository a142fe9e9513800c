mod gateway;
mod ingress;
mod nginx;
