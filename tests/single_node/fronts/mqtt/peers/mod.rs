//! What other brokers and their clients expect by default.

mod dialects;
mod filters;
mod rules;
