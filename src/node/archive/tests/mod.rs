//! Stores in temporary directories: first with prepared objects, then filled by a running node.

mod objects;
mod uploads;

use std::path::Path;

use super::store::{Access, Store};

fn open(dir: &Path) -> Store {
    Store::open(dir.to_str().unwrap(), &Access::default()).unwrap()
}
