//! The type and the properties of a topic's copy.

use quorate_client::Topic;
use quorate_domain::topic::specification::{Specification, is_inherited};

/// The specification of a topic's copy; none if its type is not known here.
pub(super) fn specification_of(topic: &Topic) -> Option<Specification> {
    let topic_type = topic.topic_type?;
    let properties = || topic.properties.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    // No event of a time series is ever left out.
    let is_series = properties().any(|property| property == ("TIME_SERIES", "true"));
    let conflation = is_series.then_some(("CONFLATION", "off"));
    let copied = properties().filter(|(key, _)| is_inherited(key)).chain(conflation);
    let specification = Specification::new(topic_type, copied);
    // A later version may have others.
    Some(specification.unwrap_or_else(|_| Specification::plain(topic_type)))
}
