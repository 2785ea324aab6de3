//! Commands that change topics and their values.

mod add_topic;
mod append_event;
mod constraint;
mod constraint_encoding;
mod open_stream;
mod open_topic;
mod put_branch_mapping;
mod set_by_path;
mod set_or_add;
mod set_topic;
mod topic_line;
mod transact;
mod update;
mod update_with;
