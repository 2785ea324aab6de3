//! How an existing topic differs from the one that `topics set --add` describes.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::FetchedTopic;
use quorate_domain::topic::specification::Specification;

/// A line for each difference, and one with the remedies. Each begins with a line break.
pub(super) fn explained(topic: &FetchedTopic, wanted: &Specification) -> String {
    let mut text = String::new();
    if let Some(found) = topic.topic_type.filter(|found| *found != wanted.topic_type()) {
        text +=
            &format!("\n  type: the topic has {found}, and you specified {}", wanted.topic_type());
    }
    let (found, wanted) = (quoted(&topic.properties), quoted(wanted.properties()));
    for key in found.keys().chain(wanted.keys()).collect::<BTreeSet<_>>() {
        let [found, wanted] =
            [&found, &wanted].map(|all| all.get(key).map_or("the default", String::as_str));
        if found != wanted {
            text += &format!("\n  {key}: the topic has {found}, and you specified {wanted}");
        }
    }
    text + "\nTo set only the value, omit --add and --property. To change the type or properties, first remove the topic \
            with `quorate topics remove`."
}

fn quoted(
    properties: impl IntoIterator<Item = (impl ToString, impl AsRef<str>)>,
) -> BTreeMap<String, String> {
    properties
        .into_iter()
        .map(|(key, value)| (key.to_string(), format!("{:?}", value.as_ref())))
        .collect()
}
