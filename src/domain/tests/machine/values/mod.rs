//! Values, and the commands that publish messages and edit events.

mod edit_event;
mod json;
mod pointer;
mod publish_message;
mod types;
mod work_queues;
