mod desired;
mod outbox;
