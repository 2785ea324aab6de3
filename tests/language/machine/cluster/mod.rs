//! Commands that change the cluster's configuration.

mod bootstrap_cluster;
mod node_lost;
mod node_started;
mod replace_hashes;
mod set_password;
