//! Topics: paths, specifications and values.

pub(crate) mod conversion;
pub mod info;
pub mod json;
pub mod message;
pub mod record;
pub mod series;
pub mod tree;
pub mod value;

pub use quorate_model::topic::{
    headers, path, path_range, replicated, specification, update_options,
};
