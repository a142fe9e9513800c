mod gateway;
mod ingress;
