mod desired;
mod outbox;
mod restrictions;
