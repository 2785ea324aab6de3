//! The threads of `quorate run` that record the history of metrics and send traces. They end with the process.

use quorate_runtime::allocator;
use quorate_runtime::clock::Clock;
use quorate_runtime::supervisor::Supervisor;
use quorate_runtime::telemetry::history;
use quorate_runtime::telemetry::prometheus::Recorder;
#[cfg(feature = "otlp")]
use quorate_runtime::{config::NodeSettings, telemetry::traces};

/// Has a thread since a reading counts the open files, which would delay heartbeats.
pub(super) fn keep_history() -> anyhow::Result<()> {
    let Some(recorder) = Recorder::installed() else { return Ok(()) };
    let record = move |_| {
        loop {
            history::keep(Clock::system().now(), &recorder.render());
            allocator::release_if_due();
            std::thread::sleep(history::INTERVAL);
        }
    };
    Ok(Supervisor::new("history").spawn_thread("metric history", record)?)
}

#[cfg(feature = "otlp")]
pub(super) fn send_traces(settings: &NodeSettings) -> anyhow::Result<()> {
    let Some(receiver) = settings.telemetry.otlp.clone() else { return Ok(()) };
    let source = traces::Source {
        node: settings.name.to_string(),
        one_in: settings.telemetry.trace_one_in,
        now: || (Clock::system().now(), quorate_runtime::clock::system_wall_ns()),
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let export = traces::start(receiver, source);
    Ok(Supervisor::new("traces").spawn_thread("traces", move |_| runtime.block_on(export))?)
}
