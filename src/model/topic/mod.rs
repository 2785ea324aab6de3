//! Paths, specifications and headers of topics.

pub mod headers;
pub mod path;
pub mod path_range;
pub mod replicated;
pub mod series;
pub mod specification;
pub mod update_options;
