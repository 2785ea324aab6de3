//! Time series: append, edit and read events.

use crate::completion::{Answered, Detail};
use crate::error::RequestError;
use crate::reading::{ReadOptions, pick};
use crate::value::{Value, arguments};
use crate::{Client, Pending};
use quorate_model::id::Index;
use quorate_model::topic::path::TopicPath;
use quorate_model::topic::series::range::SeriesQuery;
use quorate_protocol::command::ClientCommand;
use quorate_protocol::read::series::{TimeSeriesPage, TimeSeriesRead};
use quorate_protocol::read::{Answer, Level, Query};

/// An event that was appended to a time series.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct AppendedEvent {
    /// The event's sequence number in the series.
    pub sequence: u64,
    /// The event's timestamp, in milliseconds since the Unix epoch.
    pub timestamp_ms: u64,
    /// The command's index in the log.
    pub index: Index,
}

impl Client {
    /// Appends an event to a time series, and returns its sequence number and timestamp. An ordinary update of the
    /// topic also appends an event, but cannot specify the timestamp. `timestamp_ms` is in milliseconds since the Unix
    /// epoch, and must not be earlier than the timestamp of the newest event, unless that timestamp is far ahead of the
    /// cluster's clock. `None` uses the current time.
    ///
    /// ```no_run
    /// # mod quorate { pub(crate) use quorate_client as client; }
    /// # use quorate::client::{Client, RequestError, SeriesQuery, Specification, TopicType};
    /// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let properties = [("TIME_SERIES", "true"), ("TIME_SERIES_RETAINED_RANGE", "limit 1000")];
    /// let series = Specification::new(TopicType::Double, properties)?;
    /// client.add_topic("rooms/attic/noise", series).await?;
    /// let event = client.append_event("rooms/attic/noise", 41.5, None).await?;
    /// client.edit_event("rooms/attic/noise", event.sequence, 40.5).await?;
    /// for event in client.time_series("rooms/attic/noise", SeriesQuery::default()).await?.events {
    ///     println!("{} {:?}", event.timestamp_ms, event.value);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The error code is `NotTimeSeries` (318) if the topic is not a
    /// time series, or `EventTooEarly` (320) if the timestamp is too early.
    pub async fn append_event(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        value: impl Into<Value<'_>>,
        timestamp_ms: Option<u64>,
    ) -> Result<AppendedEvent, RequestError> {
        let (path, value) = (arguments::path(path)?.as_str().to_owned(), value.into());
        self.admit_value(&value)?;
        let command = ClientCommand::AppendEvent { path, value: value.to_wire(), timestamp_ms };
        appended(self.answer(&command).await?)
    }

    /// Like [`append_event`](Self::append_event), but does not wait for the result, which is a [`Detail::Event`]. Events
    /// are appended in the order of the calls.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the value is too large or the session has ended.
    pub async fn begin_append_event(
        &self,
        path: &TopicPath,
        value: Value<'_>,
        timestamp_ms: Option<u64>,
    ) -> Result<Pending, RequestError> {
        self.admit_value(&value)?;
        let (path, value) = (path.as_str().to_owned(), value.to_wire());
        self.command(&ClientCommand::AppendEvent { path, value, timestamp_ms }, None).await
    }

    /// Puts up to 1,000 events, each with its time and oldest first, before the first event of a time series. Returns how many
    /// the series had room for, counted from the newest. The sequence numbers of its other events rise by that count. A series
    /// that is empty, or has already dropped events, takes none.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if an event is later than the first event, or if the session may not modify the topic.
    pub async fn prepend_events(
        &self,
        path: &TopicPath,
        events: &[(u64, Value<'_>)],
    ) -> Result<u64, RequestError> {
        let events = events.iter().map(|(time, value)| (*time, value.to_wire())).collect();
        let command = ClientCommand::PrependEvents { path: path.as_str().to_owned(), events };
        let pending = self.command(&command, None).await?;
        let config = &self.shared().config;
        let answered = match config.renew_session || config.timeout.is_some() {
            true => self.answer_of(pending).await?,
            false => pending.await?,
        };
        match answered.detail {
            Detail::Event { sequence, .. } => Ok(sequence),
            _ => Ok(0),
        }
    }

    /// Edits the event with the sequence number `original`. The series must still retain that event, and the event must
    /// not be an edit itself. The edit is appended as a new event. When you query values, the latest edit replaces the
    /// original.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The error code is `NoSuchEvent` (319) if there is no such
    /// event.
    pub async fn edit_event(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        original: u64,
        value: impl Into<Value<'_>>,
    ) -> Result<AppendedEvent, RequestError> {
        let (path, value) = (arguments::path(path)?.as_str().to_owned(), value.into());
        self.admit_value(&value)?;
        let command = ClientCommand::EditEvent { path, original, value: value.to_wire() };
        appended(self.answer(&command).await?)
    }

    /// Reads events from a time series. If the page is not [complete](TimeSeriesPage::is_complete), it contains the
    /// most recent of the matching events. To read the rest, query the events before the page's first event.
    ///
    /// # Errors
    /// Returns a [`RequestError`] if the request fails. The error code is `NotTimeSeries` (318) if the topic is not a
    /// time series.
    pub async fn time_series(
        &self,
        path: impl TryInto<TopicPath, Error: Into<RequestError>>,
        query: SeriesQuery,
    ) -> Result<TimeSeriesPage, RequestError> {
        let path = arguments::path(path)?.as_str().to_owned();
        let read = TimeSeriesRead { path, query, limit: None };
        self.read_time_series(read, Level::Local).await
    }

    /// Reads events like [`time_series`](Self::time_series), and lets you limit their number and choose the read level.
    ///
    /// # Errors
    /// Fails for the same reasons as [`time_series`](Self::time_series).
    pub async fn read_time_series(
        &self,
        read: TimeSeriesRead,
        options: impl Into<ReadOptions>,
    ) -> Result<TimeSeriesPage, RequestError> {
        self.ask(Query::TimeSeries(read), options, pick!(Answer::TimeSeries(page) => page)).await
    }
}

pub(crate) fn appended(answered: Answered) -> Result<AppendedEvent, RequestError> {
    let index = answered.index;
    match answered.detail {
        Detail::Event { sequence, timestamp_ms } => {
            Ok(AppendedEvent { sequence, timestamp_ms, index })
        }
        _ => Err(RequestError::Mismatched),
    }
}
