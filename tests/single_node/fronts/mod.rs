//! Fronts beside the native one.

mod across;
mod console_reads;
mod http2;
mod json_front;
mod mqtt;
mod native_socket;
mod operations;
mod past_events;
mod protocol;
mod web_attacks;
mod web_events;
mod web_rest;
mod web_socket;
mod web_standards;
