//! Searches one host's logs, and merges the results of several.
