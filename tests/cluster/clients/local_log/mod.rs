//! Topics outside of replication, which live in the log of one node.

mod change;
mod disk;
mod quotas;
mod rights;
mod sessions;
mod values;
mod work;
