//! Prints every change of the topics that a selector matches. `Cargo.toml` shows how an application
//! takes the client library without the server.
//!
//! ```console
//! $ quorate dev                                             # a cluster, and quorate-dev/client.toml
//! $ cargo run -p watch -- quorate-dev/client.toml '?.*//'
//! ```
#![expect(clippy::print_stdout, reason = "it is what the example does")]

use std::error::Error;

use quorate::client::{Client, ClientConfig, Event};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let profile = arguments.next().unwrap_or_else(|| "quorate-dev/client.toml".to_owned());
    let selector = arguments.next().unwrap_or_else(|| "?.*//".to_owned());

    let client = Client::connect(ClientConfig::from_profile(profile)?).await?;
    let mut events = client.subscribe(&selector).await?;
    while let Some(event) = events.next().await {
        match &event {
            Event::Unsubscribed { topic, .. } => println!("{} is gone", topic.path),
            Event::Moved { node, .. } => println!("now served by {node}"),
            Event::Reset { .. } => println!("events were missed; the current values follow"),
            _ => {
                if let (Some(topic), Some(value)) = (event.topic(), event.as_value()) {
                    println!("{} {value:?}", topic.path);
                }
            }
        }
    }
    Ok(())
}
