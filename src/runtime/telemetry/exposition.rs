//! The text format of Prometheus: written for the figures of metric collectors, reduced to the metrics that somebody
//! wants, and read for people.

use std::fmt::Write as _;

/// A metric as a page has it.
#[derive(Debug, Clone, PartialEq)]
pub struct Family {
    /// Its name.
    pub name: String,
    /// `counter`, `gauge`, `histogram` or `summary`.
    pub kind: String,
    /// Its meaning; empty if the page does not say it.
    pub help: String,
    /// In the order of the page.
    pub samples: Vec<Sample>,
}

/// One figure of a metric.
#[derive(Debug, Clone, PartialEq)]
pub struct Sample {
    /// The name of the metric, for histograms with `_bucket`, `_sum` or `_count`.
    pub name: String,
    /// Names and values.
    pub labels: Vec<(String, String)>,
    /// The figure.
    pub value: f64,
}

/// Begins a gauge.
pub fn put_gauge(text: &mut String, name: &str, help: &str) {
    // A string takes every text.
    let _written = writeln!(text, "# HELP {name} {help}\n# TYPE {name} gauge");
}

/// Begins a counter or a gauge from the list of metrics.
pub fn put_listed(text: &mut String, name: &str) {
    use super::metric_list::{Kind, all};
    let Some(metric) = all().find(|it| it.name == name) else { return };
    let kind = if metric.kind == Kind::Counter { "counter" } else { "gauge" };
    let _written = writeln!(text, "# HELP {name} {}\n# TYPE {name} {kind}", metric.help);
}

/// Appends a figure of the metric that was begun last.
pub fn put_sample<'a>(
    text: &mut String,
    name: &str,
    labels: impl IntoIterator<Item = (&'a str, &'a str)>,
    value: u64,
) {
    text.push_str(name);
    let mut separator = '{';
    for (label, value) in labels {
        text.push(separator);
        separator = ',';
        text.push_str(label);
        text.push_str("=\"");
        for letter in value.chars() {
            match letter {
                '\\' => text.push_str("\\\\"),
                '"' => text.push_str("\\\""),
                '\n' => text.push_str("\\n"),
                letter => text.push(letter),
            }
        }
        text.push('"');
    }
    text.push_str(if separator == ',' { "} " } else { " " });
    let _written = writeln!(text, "{value}");
}

/// The metrics of a page whose names are wanted, sorted by name. True: some have been left out, so that the text has at
/// most `bytes_max`.
#[must_use]
pub fn select(text: &str, wanted: impl Fn(&str) -> bool, bytes_max: usize) -> (String, bool) {
    let mut families = families(text);
    families.sort_unstable();
    let (mut selected, mut is_cut) = (String::new(), false);
    for (name, family) in families {
        if !wanted(name) {
            continue;
        }
        if selected.len() + family.len() > bytes_max {
            is_cut = true;
        } else {
            selected.push_str(family);
        }
    }
    (selected, is_cut)
}

/// Each metric of a page: its name and its lines.
fn families(text: &str) -> Vec<(&str, &str)> {
    let (mut starts, mut at): (Vec<(&str, usize)>, _) = (Vec::new(), 0);
    for line in text.split_inclusive('\n') {
        if let Some((_, name, _)) = comment(line)
            && starts.last().is_none_or(|(last, _)| *last != name)
        {
            starts.push((name, at));
        }
        at += line.len();
    }
    let ends = starts.iter().skip(1).map(|(_, start)| *start).chain([text.len()]);
    let families = starts.iter().zip(ends);
    families.filter_map(|((name, start), end)| Some((*name, text.get(*start..end)?))).collect()
}

/// The word, the name and the rest of a line about a metric.
fn comment(line: &str) -> Option<(&str, &str, &str)> {
    let (word, rest) = line.strip_prefix("# ")?.split_once(' ')?;
    let rest = rest.trim_end();
    let (name, rest) = rest.split_once(' ').unwrap_or((rest, ""));
    matches!(word, "HELP" | "TYPE").then_some((word, name, rest))
}

/// Reads a page. Lines that are not in the format are left out.
#[must_use]
pub fn parse(text: &str) -> Vec<Family> {
    let metrics = families(text).into_iter().map(|(name, lines)| {
        let (mut kind, mut help) = (String::new(), String::new());
        for (word, _, rest) in lines.lines().filter_map(comment) {
            *(if word == "TYPE" { &mut kind } else { &mut help }) = rest.to_owned();
        }
        let samples = lines.lines().filter(|line| !line.starts_with('#')).filter_map(sample);
        Family { name: name.to_owned(), kind, help, samples: samples.collect() }
    });
    metrics.collect()
}

fn sample(line: &str) -> Option<Sample> {
    let (name, mut rest) = line.split_at_checked(line.find(['{', ' '])?)?;
    let mut labels = Vec::new();
    if let Some(inner) = rest.strip_prefix('{') {
        rest = inner.trim_start_matches([',', ' ']);
        while !rest.starts_with('}') {
            let (label, after) = rest.split_once("=\"")?;
            let (value, after) = quoted(after)?;
            labels.push((label.to_owned(), value));
            rest = after.trim_start_matches([',', ' ']);
        }
        rest = rest.strip_prefix('}')?;
    }
    let value = rest.split_whitespace().next()?.parse().ok()?;
    Some(Sample { name: name.to_owned(), labels, value })
}

/// The value of a label, whose opening quote has been read, and what follows its closing quote.
fn quoted(text: &str) -> Option<(String, &str)> {
    let (mut value, mut is_escaped) = (String::new(), false);
    for (at, letter) in text.char_indices() {
        if std::mem::take(&mut is_escaped) {
            value.push(if letter == 'n' { '\n' } else { letter });
        } else if letter == '\\' {
            is_escaped = true;
        } else if letter == '"' {
            return Some((value, text.get(at + 1..)?));
        } else {
            value.push(letter);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page() -> String {
        let mut text = "# TYPE z_seconds histogram\nz_seconds_bucket{le=\"+Inf\"} 2\n\
                        z_seconds_sum 0.5\nz_seconds_count 2\n\n"
            .to_owned();
        put_gauge(&mut text, "a", "What it means.");
        put_sample(&mut text, "a", [], 1);
        put_sample(&mut text, "a", [("who", "a \"b\"\\n\n}, x=\""), ("empty", "")], 7);
        text
    }

    #[test]
    fn what_is_written_can_be_read() {
        let families = parse(&page());
        let [histogram, gauge] = &families[..] else { panic!("{families:?}") };
        assert_eq!((&*histogram.name, &*histogram.kind), ("z_seconds", "histogram"));
        let infinite = histogram.samples[0].labels[0].1.parse::<f64>().unwrap();
        assert!(infinite.is_infinite() && histogram.samples.len() == 3);
        assert_eq!((&*gauge.kind, &*gauge.help), ("gauge", "What it means."));
        assert_eq!(gauge.samples[0], Sample { name: "a".into(), labels: vec![], value: 1.0 });
        let labels = [("who", "a \"b\"\\n\n}, x=\""), ("empty", "")];
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
        assert_eq!(gauge.samples[1], Sample { name: "a".into(), labels, value: 7.0 });
    }

    #[test]
    fn metrics_are_selected_whole_and_by_name() {
        let page = page();
        let (all, is_cut) = select(&page, |_| true, page.len());
        assert_eq!((all.len(), is_cut), (page.len(), false));
        assert!(all.starts_with("# HELP a "), "{all}");
        let (one, _) = select(&page, |name| name == "z_seconds", page.len());
        assert_eq!(parse(&one).len(), 1);
        let (most, is_cut) = select(&page, |_| true, page.len() - 1);
        assert_eq!((parse(&most).len(), is_cut), (1, true));
        assert_eq!(select("no page", |_| true, 10), (String::new(), false));
    }

    #[test]
    fn damaged_pages_are_read_without_panic() {
        let page = page();
        for at in 0..page.len() {
            let _cut = parse(&page[..at]);
            let mut damaged = page.clone().into_bytes();
            damaged[at] = b'"';
            let _damaged = parse(std::str::from_utf8(&damaged).unwrap());
        }
    }
}
