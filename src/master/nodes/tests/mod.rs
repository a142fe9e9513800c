mod feed;
mod reports;
