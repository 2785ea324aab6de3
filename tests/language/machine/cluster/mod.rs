//! Commands that change the cluster's configuration.

mod bootstrap_cluster;
mod node_lost;
mod node_started;
mod set_password;
