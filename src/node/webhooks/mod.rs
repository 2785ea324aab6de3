//! Webhooks: workers inside the node, which post the jobs of a queue to a URL.
//!
//! URLs and secrets are only in the node's files. No client can therefore direct a node at an address, and a restored copy of a
//! cluster does not call the receivers of the original.

mod endpoint;
mod evidence;
mod file;
mod window;
mod worker;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use self::endpoint::{Endpoint, REQUEST_TIMEOUT};
use self::file::WebhookFile;
use quorate_gateway::context::GatewayContext;
use quorate_gateway::{Gateway, NodeFigures};
use quorate_runtime::telemetry::event;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The last content of a queue's file, and the endpoint that follows from it. Dropping it stops the worker.
struct Webhook {
    file: Option<Result<WebhookFile, String>>,
    endpoint: watch::Sender<Option<Arc<Endpoint>>>,
}

/// The webhooks of a node. Each of their tasks holds a receiver of this channel.
#[derive(Debug, Clone, Default)]
pub(crate) struct Webhooks(watch::Sender<bool>);

impl Webhooks {
    pub(crate) fn spawn(&self, gateway: &Gateway, dir: &Path) {
        let context = gateway.context();
        context.supervisor.spawn_until_stop(
            "webhooks",
            follow(
                Arc::clone(context),
                gateway.figures(),
                dir.join("webhooks"),
                self.0.subscribe(),
            ),
        );
    }

    /// Takes no more jobs, and waits until the running requests have ended and their results are stored.
    pub(crate) async fn finish(&self) {
        self.0.send_replace(true);
        let _ = tokio::time::timeout(REQUEST_TIMEOUT + worker::PATIENCE, self.0.closed()).await;
    }
}

async fn follow(
    context: Arc<GatewayContext>,
    figures: NodeFigures,
    folder: PathBuf,
    mut stopping: watch::Receiver<bool>,
) {
    let mut webhooks: BTreeMap<String, Webhook> = BTreeMap::new();
    loop {
        let mut former = std::mem::take(&mut webhooks);
        for queue in context.replication.view().queues().iter().filter(|it| it.options().webhook) {
            let webhook = former
                .remove(queue.name())
                .unwrap_or_else(|| Webhook::start(&context, queue.name(), &stopping));
            webhooks.insert(queue.name().to_owned(), webhook);
        }
        drop(former);
        if !webhooks.is_empty() {
            let folder = folder.clone();
            let reload = move || {
                webhooks.iter_mut().for_each(|(name, webhook)| webhook.reload(&folder, name));
                webhooks
            };
            let Ok(reloaded) = context.supervisor.blocking("webhook files", reload).await else {
                return;
            };
            webhooks = reloaded;
        }
        figures.show_webhooks(
            webhooks
                .iter()
                .filter(|(_, it)| it.endpoint.borrow().is_some())
                .map(|(name, _)| name.clone())
                .collect(),
        );
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            _ = stopping.changed() => return,
        }
    }
}

impl Webhook {
    fn start(context: &Arc<GatewayContext>, queue: &str, stopping: &watch::Receiver<bool>) -> Self {
        let (endpoint, changes) = watch::channel(None);
        let working = worker::run(Arc::clone(context), queue.to_owned(), changes);
        let awaited = stopping.clone();
        context.supervisor.spawn_until_stop("webhook", async move {
            working.await;
            drop(awaited);
        });
        Self { file: None, endpoint }
    }

    fn reload(&mut self, folder: &Path, queue: &str) {
        let path = folder.join(format!("{queue}.toml"));
        let file = WebhookFile::read(&path);
        if self.file.as_ref() == Some(&file) {
            return;
        }
        let endpoint = self.file.insert(file).clone().and_then(WebhookFile::into_endpoint);
        match &endpoint {
            Ok(_) => tracing::info!(event = event::WEBHOOK_LOADED, queue, "the webhook is loaded"),
            Err(error) => {
                tracing::warn!(event = event::WEBHOOK_UNUSABLE, queue, file = %path.display(), error, "the webhook cannot be used")
            }
        }
        self.endpoint.send_replace(endpoint.ok().map(Arc::new));
    }
}
