//! The comparison: a table for people, a line of JSON for each scenario for tools.

use serde_json::{Map, Value, json};

use crate::Arguments;
use crate::figures::{Figures, Spread};
use crate::scenario::TOPICS;

/// One run of each program, one after the other.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Round {
    pub(crate) peer: Figures,
    pub(crate) ours: Figures,
    pub(crate) baseline: Option<Figures>,
}

/// One program's run of a round.
type Whose = fn(&Round) -> Option<&Figures>;
/// One figure of a run.
type Pick = fn(&Figures) -> f64;

pub(crate) const PEER: Whose = |round| Some(&round.peer);
const OURS: Whose = |round| Some(&round.ours);
pub(crate) const BASELINE: Whose = |round| round.baseline.as_ref();

const RATE: Pick = |figures| figures.rate_per_s;
const P50: Pick = |figures| figures.p50_ms;
const P99: Pick = |figures| figures.p99_ms;
const SERVER_CPU: Pick = |figures| figures.server_cpu_s_per_million;
const CLIENT_CPU: Pick = |figures| figures.client_cpu_s_per_million;
/// Every figure with the name it has in JSON.
const FIGURES: [(&str, Pick); 5] = [
    ("rate_per_s", RATE),
    ("p50_ms", P50),
    ("p99_ms", P99),
    ("server_cpu_s_per_million", SERVER_CPU),
    ("client_cpu_s_per_million", CLIENT_CPU),
];

/// Collects the rounds of all scenarios.
#[derive(Debug)]
pub(crate) struct Report {
    json: bool,
    peer_version: String,
    seconds: u64,
    settings: Map<String, Value>,
    notes: Vec<String>,
    scenarios: Vec<(&'static str, Vec<Round>)>,
}

impl Report {
    /// An empty report.
    pub(crate) fn new(peer_version: String, arguments: &Arguments) -> Self {
        Self {
            json: arguments.json,
            peer_version,
            seconds: arguments.seconds,
            settings: Map::new(),
            notes: Vec::new(),
            scenarios: Vec::new(),
        }
    }

    /// Sets the settings that all of Quorate's runs share.
    pub(crate) fn made_with(&mut self, mut settings: Map<String, Value>) {
        let shared = ["cores", "processor", "kernel", "file_system", "version", "build"];
        settings.retain(|name, _| shared.contains(&name.as_str()));
        self.settings = settings;
    }

    /// Adds something that the reader needs to know about the runs.
    pub(crate) fn note(&mut self, note: String) {
        self.notes.push(note);
    }

    /// Adds a round of a scenario.
    pub(crate) fn add(&mut self, scenario: &'static str, round: Round) {
        match self.scenarios.iter_mut().find(|(name, _)| *name == scenario) {
            Some((_, rounds)) => rounds.push(round),
            None => self.scenarios.push((scenario, vec![round])),
        }
    }

    /// Prints a line of JSON for each scenario, or a table for each program that Quorate is compared with.
    pub(crate) fn finish(&self) {
        if self.json {
            self.scenarios
                .iter()
                .for_each(|(name, rounds)| println!("{}", self.line(name, rounds)));
            return;
        }
        let Some(first) = self.scenarios.first().and_then(|(_, rounds)| rounds.first()) else {
            return;
        };
        print!("{}", self.heading());
        self.notes.iter().for_each(|note| println!("{note}"));
        for (title, other) in [("NATS", PEER), ("baseline", BASELINE)] {
            if other(first).is_some() {
                let rows = self.scenarios.iter().map(|(name, rounds)| row(name, rounds, other));
                print!("\n{}", table(title, &rows.collect::<Vec<_>>()));
            }
        }
    }

    fn heading(&self) -> String {
        let setting = |name: &str| match self.settings.get(name) {
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
            None => "unknown".to_owned(),
        };
        format!(
            "machine: {} cores of {}, Linux {}, {}; client beside servers, loopback\n\
             NATS: {}; durable: JetStream key-value bucket, 3 replicas in files, sync_interval \
             always, plain TCP; fan-out: core, TLS, in memory; requests: core, 3 servers, TLS; \
             tree: as durable, republished to core subscribers; \
             queue: work-queue stream and pull consumer, as durable, with confirmed acknowledgements\n\
             Quorate: {} ({} build); durable: flushed on a quorum of 3; fan-out: one durable node; \
             requests: 3 nodes; tree, queue: as durable; all QUIC with TLS, but WebSocket without TLS \
             for the 98 subscribers of the tree that discard their bytes\n\
             {} rounds of {} s after 1 s, in turn; {TOPICS} keys; medians; × is Quorate / the other in \
             the same round, median (least–greatest)\n",
            setting("cores"),
            setting("processor"),
            setting("kernel"),
            setting("file_system"),
            self.peer_version,
            setting("version"),
            setting("build"),
            self.scenarios.iter().map(|(_, rounds)| rounds.len()).min().unwrap_or(0),
            self.seconds,
        )
    }

    fn line(&self, name: &str, rounds: &[Round]) -> Value {
        let each = |spread: &dyn Fn(Pick) -> Option<Spread>| -> Map<String, Value> {
            FIGURES
                .iter()
                .map(|(name, pick)| ((*name).to_owned(), spread_json(spread(*pick))))
                .collect()
        };
        let spreads = |of: Whose| each(&|pick| Spread::of(rounds.iter().filter_map(of).map(pick)));
        let ratios = |other: Whose| each(&|pick| ratio(rounds, other, pick));
        let has_baseline = rounds.iter().any(|round| round.baseline.is_some());
        json!({
            "scenario": name,
            "nats": spreads(PEER),
            "quorate": spreads(OURS),
            "baseline": has_baseline.then(|| spreads(BASELINE)),
            "ratio": ratios(PEER),
            "ratio_to_baseline": has_baseline.then(|| ratios(BASELINE)),
            "settings": {
                "rounds": rounds.len(),
                "seconds": self.seconds,
                "nats_version": self.peer_version,
                "quorate": self.settings,
                "notes": self.notes,
            },
        })
    }
}

fn spread_json(spread: Option<Spread>) -> Value {
    let rounded = |figure: f64| (figure * 1e4).round() / 1e4;
    spread.map_or(Value::Null, |spread| {
        json!({
            "median": rounded(spread.median),
            "min": rounded(spread.min),
            "max": rounded(spread.max),
        })
    })
}

/// Quorate's figure divided by the other program's figure, for each round.
pub(crate) fn ratio(rounds: &[Round], other: Whose, pick: Pick) -> Option<Spread> {
    Spread::of(rounds.iter().filter_map(|round| Some(pick(&round.ours) / pick(other(round)?))))
}

/// The cells of a scenario.
pub(crate) fn row(name: &str, rounds: &[Round], other: Whose) -> Vec<String> {
    let median = |of: Whose, pick: Pick, digits: usize| {
        let spread = Spread::of(rounds.iter().filter_map(of).map(pick));
        spread.map_or_else(|| "–".to_owned(), |spread| format!("{:.digits$}", spread.median))
    };
    let latency = |of| format!("{} / {}", median(of, P50, 2), median(of, P99, 2));
    let times = |pick| {
        let spread = ratio(rounds, other, pick);
        spread.map_or_else(
            || "–".to_owned(),
            |spread| format!("{:.2} ({:.2}–{:.2})", spread.median, spread.min, spread.max),
        )
    };
    vec![
        name.to_owned(),
        median(other, RATE, 0),
        latency(other),
        median(other, SERVER_CPU, 2),
        median(OURS, RATE, 0),
        latency(OURS),
        median(OURS, SERVER_CPU, 2),
        times(RATE),
        times(P50),
        times(SERVER_CPU),
    ]
}

/// Formats rows as an aligned Markdown table; `other` names the program that Quorate is compared with.
pub(crate) fn table(other: &str, rows: &[Vec<String>]) -> String {
    let (rate, latency, cpu) = (format!("{other} /s"), "p50 / p99 ms", "CPU s/M");
    let heads =
        ["scenario", &rate, latency, cpu, "Quorate /s", latency, cpu, "rate ×", "p50 ×", "CPU ×"];
    let mut widths = heads.map(|_| 0);
    let heads = heads.map(str::to_owned).to_vec();
    for row in rows.iter().chain([&heads]) {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.chars().count());
        }
    }
    let line = |row: &[String]| {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("| {cell:width$} "));
        format!("{}|\n", cells.collect::<String>())
    };
    let rule = widths.map(|width| format!("|{}", "-".repeat(width + 2))).concat();
    let body: String = rows.iter().map(|row| line(row)).collect();
    format!("{}{rule}|\n{body}", line(&heads))
}
