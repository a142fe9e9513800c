mod allocator;
mod apply;
mod limits;
mod quota;
mod served_form;
mod shortcuts;
mod stored_invalid;
mod write;
