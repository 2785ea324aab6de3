//! Log lines: for people, or one JSON object each.

use std::fmt;

use tracing::Subscriber;
use tracing::field::Field;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::fmt::format::{Writer, debug_fn};

/// Levels for libraries that log too much; a directive that names one overrides this. The Raft library
/// warns of every heartbeat that a dead peer does not answer, which the events of peers and quorum
/// report once.
const QUIET: &str = "quinn=warn,quinn_proto=warn,quinn_udp=warn,openraft=error,sled=warn,rustls=warn,\
                     hyper=warn,h2=warn";
/// The setting that holds the filter.
const FILTER_KEY: &str = "telemetry.log_filter";
/// The environment variable that overrides the configured filter.
const FILTER_VARIABLE: &str = "QUORATE_LOG";

/// Why logging did not start.
#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    /// The filter is not a list of directives.
    #[error("{key} = {filter:?} is no log filter: {source}")]
    Filter {
        /// The setting or variable that holds the filter.
        key: &'static str,
        /// The filter.
        filter: String,
        /// The library's error.
        source: tracing_subscriber::filter::ParseError,
    },
    /// A word of the filter is not a level. The library would take it for the name of a module, and
    /// log nothing but that module.
    #[error(
        "{key} = {filter:?}: {word} is no level; write off, error, warn, info, debug or trace, or \
         MODULE=LEVEL"
    )]
    Level {
        /// The setting or variable that holds the filter.
        key: &'static str,
        /// The filter.
        filter: String,
        /// The word.
        word: String,
    },
    /// A directive would silently match nothing.
    #[error(
        "{key} = {filter:?}: no log target begins with quorate::; write the target as the log lines show it, such as \
         quorate_replication::peer"
    )]
    Target { key: &'static str, filter: String },
    /// This process has started logging already.
    #[error("logging has been started before")]
    Started,
}

/// Logs to `writer` from now on; works once per process. `filter` is a level or a list of directives
/// such as `info,quorate_replication::peer=debug`; the environment variable `QUORATE_LOG` overrides it.
///
/// # Errors
/// [`LoggingError`].
pub fn start<W>(json: bool, filter: &str, writer: W) -> Result<(), LoggingError>
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let filter = match std::env::var(FILTER_VARIABLE) {
        Ok(wanted) => parse(FILTER_VARIABLE, &wanted)?,
        Err(_) => parse(FILTER_KEY, filter)?,
    };
    tracing::subscriber::set_global_default(subscriber(json, filter, writer))
        .map_err(|_| LoggingError::Started)
}

/// Whether a configured filter can be used.
///
/// # Errors
/// [`LoggingError`].
pub fn check_filter(filter: &str) -> Result<(), LoggingError> {
    parse(FILTER_KEY, filter).map(drop)
}

fn parse(key: &'static str, filter: &str) -> Result<EnvFilter, LoggingError> {
    // The library takes a single word that is no level for a module: a misspelt level would log nothing.
    let mut words = filter.split(',').map(str::trim).filter(|word| !word.is_empty());
    let wrong = words.find(|word| {
        !word.contains(['=', '[', ']', '{', '}']) && word.parse::<LevelFilter>().is_err()
    });
    if let Some(word) = wrong {
        let (filter, word) = (filter.to_owned(), word.to_owned());
        return Err(LoggingError::Level { key, filter, word });
    }
    if filter.split(',').any(|directive| directive.trim().starts_with("quorate::")) {
        return Err(LoggingError::Target { key, filter: filter.to_owned() });
    }
    EnvFilter::try_new(format!("{QUIET},{filter}")).map_err(|source| LoggingError::Filter {
        key,
        filter: filter.to_owned(),
        source,
    })
}

fn subscriber<W>(json: bool, filter: EnvFilter, writer: W) -> Box<dyn Subscriber + Send + Sync>
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(writer)
        // The library would print them to standard error, and panic when that is broken.
        .log_internal_errors(false);
    if json {
        Box::new(builder.json().flatten_event(true).finish())
    } else {
        // No colours: standard error is usually written to a file.
        let fields = debug_fn(write_field).delimited(" ");
        Box::new(builder.with_ansi(false).fmt_fields(fields).finish())
    }
}

/// Writes `name=value`, the value in quotes unless it is one word, so that a line can be parsed; the
/// message has no name. Control characters are escaped, so that none reaches a terminal.
fn write_field(line: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug) -> fmt::Result {
    let text = format!("{value:?}");
    let is_string = text.len() > 1 && text.starts_with('"') && text.ends_with('"');
    if field.name() == "message" {
        text.chars().try_for_each(|letter| match letter.is_control() {
            true => write!(line, "{}", letter.escape_default()),
            false => line.write_char(letter),
        })
    } else if is_string
        || !text.contains(|letter: char| letter.is_whitespace() || letter.is_control())
    {
        write!(line, "{field}={text}")
    } else {
        write!(line, "{field}={text:?}")
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::Arc;

    use parking_lot::Mutex;

    use super::*;
    use crate::telemetry::event;

    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn logged(json: bool, filter: &str) -> String {
        let lines = Lines::default();
        let writer = lines.clone();
        let filter = parse(FILTER_KEY, filter).unwrap();
        let subscriber = subscriber(json, filter, move || writer.clone());
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(event = event::NODE_STARTED, node = "n1", "node started");
            tracing::debug!("detail");
            tracing::debug!(reason = %"no answer", remote = %"[::1]:7401", "odd\u{1b}[1m");
            tracing::info!(target: "quinn_proto::connection", "chatter");
        });
        String::from_utf8(lines.0.lock().clone()).unwrap()
    }

    #[test]
    fn json_lines_carry_the_event_code_as_a_field() {
        let text = logged(true, "info");
        assert_eq!(text.lines().count(), 1, "{text}");
        let line: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(line["event"], "Q-001");
        assert_eq!(line["node"], "n1");
        assert_eq!(line["message"], "node started");
        assert_eq!(line["level"], "INFO");
    }

    #[test]
    fn human_lines_are_plain_and_filters_apply() {
        let text = logged(false, "info");
        assert!(text.contains("node started event=\"Q-001\" node=\"n1\""), "{text}");
        assert!(!text.contains('\u{1b}') && !text.contains("chatter"));
        let text = logged(false, "debug,quinn_proto=info");
        assert!(text.contains("detail") && text.contains("chatter"), "{text}");
        let odd = r#"odd\u{1b}[1m reason="no answer" remote=[::1]:7401"#;
        assert!(text.contains(odd), "{text}");
        assert!(matches!(start(false, "a=b=c", io::sink), Err(LoggingError::Filter { .. })));
    }

    #[test]
    fn a_filter_selects_crates_and_modules() {
        let logged = |filter| {
            let lines = Lines::default();
            let writer = lines.clone();
            let filter = parse(FILTER_KEY, filter).unwrap();
            tracing::subscriber::with_default(
                subscriber(true, filter, move || writer.clone()),
                || {
                    tracing::debug!(target: "quorate_replication::peer::mesh", "mesh");
                    tracing::debug!(target: "quorate_replication::peer::dialer", "dialer");
                    tracing::debug!(target: "quorate_replication::consensus", "consensus");
                    tracing::debug!(target: "quorate_gateway::session", "session");
                    tracing::debug!(target: "quorate_mqtt::handshake", "mqtt");
                    tracing::debug!(target: "quorate_web::probes::server", "probes");
                    tracing::info!(target: "quorate_node::commands::run", "run");
                },
            );
            let text = String::from_utf8(lines.0.lock().clone()).unwrap();
            let lines = text.lines().map(|line| serde_json::from_str(line).unwrap());
            let message = |line: serde_json::Value| line["message"].as_str().unwrap().to_owned();
            lines.map(message).collect::<Vec<_>>().join(" ")
        };
        for (filter, expected) in [
            ("quorate_replication::peer=debug", "mesh dialer"),
            ("info,quorate_replication::peer::mesh=debug", "mesh run"),
            ("quorate_gateway=debug,quorate_mqtt=debug", "session mqtt"),
            ("quorate=debug,quorate_replication::peer=warn", "consensus session mqtt probes run"),
            ("info,quorate_node=off,quorate_web::probes=debug", "probes"),
            ("quorate_replication=debug", "mesh dialer consensus"),
        ] {
            assert_eq!(logged(filter), expected, "{filter}");
        }
    }

    #[test]
    fn a_target_without_its_crate_is_refused() {
        let refusal = check_filter("info, quorate::peer=debug").unwrap_err().to_string();
        assert!(refusal.ends_with("such as quorate_replication::peer"), "{refusal}");
    }

    #[test]
    fn a_misspelt_level_is_no_filter() {
        for good in [
            "info",
            "DEBUG",
            "off",
            "info,quorate_replication::peer=debug",
            "warn,[session{id=7}]=trace",
        ] {
            check_filter(good).unwrap();
        }
        for (wrong, words) in [
            ("debgu", "telemetry.log_filter = \"debgu\": debgu is no level"),
            ("info,quorate_replication::peer", "quorate_replication::peer is no level"),
            ("quorate=debgu", "telemetry.log_filter = \"quorate=debgu\" is no log filter"),
        ] {
            let error = check_filter(wrong).unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
        }
    }
}
