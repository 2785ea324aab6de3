//! `quorate sessions explain`: the changes of one session since it was opened.

use std::time::Duration;

use serde_json::json;

use super::failure::{Failure, code_of};
use super::{output, watch};
use quorate_client::{
    Client, ErrorCode, Position, ReadLevel, SessionChanged, SessionEvent, SessionId,
};
use quorate_runtime::supervisor::ExitCode;

/// Prints the changes of a session until now, and how long it was without a connection.
pub(super) async fn explain(
    client: &Client,
    session: SessionId,
    from: Option<Position>,
    json: bool,
) -> anyhow::Result<ExitCode> {
    let end = client.ping(ReadLevel::Linearizable).await?.index;
    let from = match from {
        Some(from) => from,
        // The log may begin later than the session.
        None => client.find_session(session).await?.map_or(Position::START, |found| {
            Position::end_of_entry(found.opened.entry().saturating_sub(1))
        }),
    };
    let progress =
        output::progress(Some(end.entry().saturating_sub(from.index.entry())), "entries");
    let filter = format!("$SessionId is '{session}'");
    let mut events = client.session_events(&filter, from);
    let mut timeline = Timeline::default();
    loop {
        let event = match events.next_until(Position::end_of_entry(end.entry())).await {
            Ok(Some(event)) => event,
            Ok(None) => break,
            Err(error) if error.code() == Some(ErrorCode::HistoryPurged) => {
                let text = format!("{error}; specify a later position with --from");
                return Err(Failure::with(code_of(&error.into()), text));
            }
            Err(error) => return Err(error.into()),
        };
        progress.set_position(event.position.index.entry().saturating_sub(from.index.entry()));
        let moment = timeline.add(&event);
        progress.suspend(|| moment.print(&event, json));
    }
    progress.finish_and_clear();
    let Timeline { first_ms, moves, without_ms, .. } = timeline;
    if first_ms.is_none() {
        return Err(Failure::with(
            ExitCode::FAILED,
            format!("the log has no record of session {session}"),
        ));
    }
    let moves = if moves == 1 { "one move".to_owned() } else { format!("{moves} moves") };
    output::note(format!("{moves}; {} without a connection", seconds(without_ms)));
    Ok(ExitCode::DONE)
}

/// The changes of a session so far. Times are those of the log.
#[derive(Default)]
struct Timeline {
    first_ms: Option<u64>,
    newest_ms: u64,
    /// When the connection was lost, while the session has none.
    lost_ms: Option<u64>,
    /// Sum of the times without a connection.
    without_ms: u64,
    moves: u32,
}

/// The place of one change on the timeline.
struct Moment {
    since_opened_ms: u64,
    /// Length of the time without a connection that this change ends.
    pause_ms: Option<u64>,
}

impl Timeline {
    fn add(&mut self, event: &SessionEvent) -> Moment {
        let at_ms = event.log_time_ms.unwrap_or(self.newest_ms);
        self.newest_ms = at_ms;
        let pause_ms = match event.change {
            SessionChanged::Disconnected => {
                self.lost_ms = Some(at_ms);
                None
            }
            SessionChanged::Changed(_) => None,
            _ => self.lost_ms.take().map(|lost_ms| at_ms.saturating_sub(lost_ms)),
        };
        self.without_ms += pause_ms.unwrap_or(0);
        self.moves += u32::from(matches!(event.change, SessionChanged::FailedOver(_)));
        Moment {
            since_opened_ms: at_ms.saturating_sub(*self.first_ms.get_or_insert(at_ms)),
            pause_ms,
        }
    }
}

impl Moment {
    fn print(&self, event: &SessionEvent, json: bool) {
        if json {
            let mut object = watch::as_json(event);
            if let Some(fields) = object.as_object_mut() {
                fields.insert("since_opened_ms".to_owned(), json!(self.since_opened_ms));
                fields.insert("without_connection_ms".to_owned(), json!(self.pause_ms));
            }
            output::json(&object);
            return;
        }
        let pause = self.pause_ms.map(|ms| format!(", after {} without a connection", seconds(ms)));
        let (since, pause) = (seconds(self.since_opened_ms), pause.unwrap_or_default());
        let what = output::visible(&watch::describe(event)).into_owned();
        output::line(format!("{since:>10}  {}  {what}{pause}", event.position));
    }
}

fn seconds(time_ms: u64) -> String {
    format!("{:.3} s", Duration::from_millis(time_ms).as_secs_f64())
}
