mod rows;
pub(super) mod strategy;
