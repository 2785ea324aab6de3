//! Who gets the log from whom, as `quorate cluster status` draws it.

use serde_json::Value;

/// Empty if no node has an upstream.
pub(super) fn render(nodes: &[Value]) -> String {
    let mut lines = String::new();
    if nodes.iter().any(|node| text(node, "upstream").is_some()) {
        lines.push_str("\nthe log, from the leader\n");
        draw(&mut nodes.iter().collect(), None, "", &mut lines);
    }
    lines
}

fn text<'a>(node: &'a Value, key: &str) -> Option<&'a str> {
    node.get(key)?.as_str()
}

/// The node that feeds this one now.
fn source(node: &Value) -> Option<&str> {
    text(node, "upstream").filter(|_| node.get("fed") == Some(&Value::Bool(true)))
}

fn draw(undrawn: &mut Vec<&Value>, parent: Option<&str>, indent: &str, lines: &mut String) {
    let children: Vec<&Value> = undrawn.extract_if(.., |node| source(node) == parent).collect();
    for (number, node) in (1..).zip(&children) {
        let name = text(node, "name").unwrap_or_default();
        let (branch, below) =
            if number == children.len() { ("└─", "   ") } else { ("├─", "│  ") };
        let note = match (text(node, "state"), text(node, "upstream"), parent) {
            (None, ..) => " (no answer)".to_owned(),
            (_, Some(upstream), None) => {
                format!(" (not fed by its upstream {upstream}, see Q-221)")
            }
            _ => String::new(),
        };
        lines.push_str(&format!("{indent}{branch} {name}{note}\n"));
        draw(undrawn, Some(name), &format!("{indent}{below}"), lines);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_is_drawn_below_the_one_that_feeds_it_now() {
        let nodes = [
            json!({"name": "hub", "state": "ready"}),
            json!({"name": "a", "state": "ready", "upstream": "hub", "fed": true}),
            json!({"name": "b", "upstream": "hub", "fed": false}),
            json!({"name": "c", "state": "ready", "upstream": "b", "fed": false}),
        ];
        let tree =
            "├─ hub\n│  └─ a\n├─ b (no answer)\n└─ c (not fed by its upstream b, see Q-221)\n";
        assert_eq!(render(&nodes), format!("\nthe log, from the leader\n{tree}"));
        assert_eq!(render(&nodes[..1]), "");
    }
}
