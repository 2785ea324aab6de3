//! Definitions of collectors: from the wire, and as a list.

use crate::session::request::translate::InvalidRequest;
use quorate_domain::collectors::{
    Collector, CollectorDefinition, CollectorError, Counted, TopicGrouping,
};
use quorate_domain::command::PutCollector;
use quorate_domain::id::Index;
use quorate_domain::limits::COLLECTOR_GROUPS;
use quorate_domain::machine::Machine;
use quorate_protocol::ErrorCode;
use quorate_protocol::read::{Answer, metrics as wire};

/// The command that puts a collector.
///
/// # Errors
/// [`InvalidRequest`] names the first thing that is not legal.
pub(crate) fn put(
    name: String,
    asked: wire::MetricCollector,
) -> Result<PutCollector, InvalidRequest> {
    let wire::MetricCollector { counted, groups_max, exported } = asked;
    let counted = match counted {
        wire::Counted::Sessions { filter, by, drops_empty } => {
            Counted::Sessions { filter, by, drops_empty }
        }
        wire::Counted::Topics { selector, by } => {
            let by = match by {
                wire::TopicGrouping::All => TopicGrouping::All,
                wire::TopicGrouping::Type => TopicGrouping::Type,
                wire::TopicGrouping::View => TopicGrouping::View,
                wire::TopicGrouping::Path(parts) => TopicGrouping::Path(parts),
            };
            Counted::Topics { selector, by }
        }
    };
    let groups_max = groups_max.unwrap_or(COLLECTOR_GROUPS);
    let definition = CollectorDefinition { counted, groups_max, is_exported: exported };
    match Collector::new(name.clone(), definition.clone(), Index::default()) {
        Ok(_) => Ok(PutCollector { name, definition }),
        Err(error) => {
            let code = match error {
                CollectorError::Filter(_) => ErrorCode::InvalidFilter,
                CollectorError::Selector(_) => ErrorCode::InvalidSelector,
                _ => ErrorCode::InvalidCollector,
            };
            Err(InvalidRequest::new(code, error))
        }
    }
}

/// All collectors.
pub(crate) fn list(view: &Machine) -> Answer {
    let collectors = view.configuration().collectors().iter();
    let listed = collectors.map(|collector| wire::ListedCollector {
        name: collector.name().to_owned(),
        collector: described(collector.definition()),
        put: collector.put(),
    });
    Answer::Collectors { collectors: listed.collect() }
}

fn described(definition: &CollectorDefinition) -> wire::MetricCollector {
    let counted = match definition.counted.clone() {
        Counted::Sessions { filter, by, drops_empty } => {
            wire::Counted::Sessions { filter, by, drops_empty }
        }
        Counted::Topics { selector, by } => {
            let by = match by {
                TopicGrouping::All => wire::TopicGrouping::All,
                TopicGrouping::Type => wire::TopicGrouping::Type,
                TopicGrouping::View => wire::TopicGrouping::View,
                TopicGrouping::Path(parts) => wire::TopicGrouping::Path(parts),
            };
            wire::Counted::Topics { selector, by }
        }
    };
    let (groups_max, exported) = (Some(definition.groups_max), definition.is_exported);
    wire::MetricCollector { counted, groups_max, exported }
}
