//! Settings: as written in a file, and validated.
//!
//! Each setting is one row of the table in `settings/mod.rs`: key, type, default, legal range and
//! meaning. The file overrides environment variables, and flags of the command line both.
//! An invalid value is refused with the key,
//! the value, the limit and what to do; nothing is corrected silently. There are no secrets here:
//! settings name the files that hold them, and those are read where they are used.

#[cfg(feature = "server")]
mod check;
pub mod client;
pub mod error;
mod keys;
#[cfg(feature = "server")]
pub mod new_files;
mod password_file;
#[cfg(feature = "server")]
mod quantity;
#[cfg(feature = "server")]
pub mod seed_ranges;
#[cfg(feature = "server")]
pub mod settings;
#[cfg(feature = "server")]
mod table;
pub mod text_file;
#[cfg(feature = "server")]
mod value;
#[cfg(feature = "server")]
mod variables;

#[cfg(all(test, feature = "server"))]
mod tests;

pub use client::ClientSettings;
pub use error::ConfigError;
pub use password_file::read_password;
#[cfg(feature = "server")]
pub use quantity::{parse_bytes, parse_duration};
#[cfg(feature = "server")]
pub use settings::{NodeSettings, RunFlags};
#[cfg(feature = "server")]
pub use table::Row;
#[cfg(feature = "server")]
pub use variables::variable_names;
