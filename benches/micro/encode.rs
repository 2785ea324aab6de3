//! Encoding of an update record, of an entry with many of them, and of an event for subscribers.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::print_stdout,
    reason = "a benchmark fails by panicking, and prints"
)]

use std::collections::BTreeMap;
use std::hint::black_box;
use std::io::{BufRead as _, BufReader};

use bytes::{Bytes, BytesMut};
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use flate2::read::GzDecoder;
use quorate::domain::command::entry::{Payload, Proposal};
use quorate::domain::command::{Command, Update, put_update};
use quorate::domain::id::{Origin, Position, SessionId, TopicId};
use quorate::domain::topic::headers::Headers;
use quorate::domain::topic::specification::TopicType;
use quorate::domain::topic::value::TypedValue;
use quorate::protocol::delivery::put_value;
use quorate::protocol::value_delta;

const VALUE_BYTES: usize = 128;
/// Commands of one entry.
const BATCH: u64 = 256;
/// Updates of the flights data that are compared.
const FLIGHT_LINES: usize = 50_000;
/// Size at which a buffer of frames is sent.
const BUFFER_BYTES: usize = 60 * 1024;

fn value() -> TypedValue {
    let bytes = Some(Bytes::from(vec![7; VALUE_BYTES]));
    TypedValue { value_type: TopicType::Binary, bytes }
}

/// An update record: the client writes it, the node checks it.
fn update(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("update record, 128 bytes");
    let value = value();
    let mut buffer = BytesMut::with_capacity(64 * 1024);
    group.bench_function("write", |bencher| {
        bencher.iter(|| {
            if buffer.len() > BUFFER_BYTES {
                buffer.clear();
            }
            put_update(&mut buffer, TopicId(1), None, black_box(&value));
        });
    });
    let record = Command::Update(Update { topic: TopicId(1), stream: None, value }).encode();
    group.bench_function("check", |bencher| {
        bencher.iter(|| Command::decode(black_box(&record).clone()).unwrap());
    });
    group.finish();
}

/// An entry, written to the log and read from it.
fn entry(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("entry of 256 updates");
    group.throughput(Throughput::Elements(BATCH));
    let command =
        Command::Update(Update { topic: TopicId(1), stream: None, value: value() }).encode();
    let proposals = (1..=BATCH).map(|request| {
        let origin =
            Origin { session: SessionId(1), epoch: 1, role_version: 1, request, answered_below: 1 };
        Proposal { origin, command: command.clone() }
    });
    let payload = Payload { log_time_ms: 1, wall_time_ms: 1, proposals: proposals.collect() };
    group.bench_function("write", |bencher| bencher.iter(|| black_box(&payload).encode()));
    let bytes = payload.encode();
    group.bench_function("read", |bencher| {
        bencher.iter(|| Payload::decode(black_box(&bytes).clone()).unwrap());
    });
    group.finish();
}

/// One event, encoded once for all its subscribers.
fn encode(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("encode");
    group.throughput(Throughput::Elements(1));
    let value = [7; VALUE_BYTES];
    let mut buffer = BytesMut::with_capacity(64 * 1024);
    group.bench_function("value event, 128 bytes", |bencher| {
        bencher.iter(|| {
            if buffer.len() > BUFFER_BYTES {
                buffer.clear();
            }
            let plain = (&Headers::none(), false);
            let value = black_box(Some(&value[..]));
            put_value(&mut buffer, Position::START, (true, false), TopicId(1), value, plain);
        });
    });
    group.finish();
}

/// Values as differences to those before, of the flights of January 2013 and of a large object.
fn delta(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("delta");
    let file = std::fs::File::open("../../tests/data/flights-2013-01.ndjson.gz").unwrap();
    let mut values: BTreeMap<String, String> = BTreeMap::new();
    let mut pairs = Vec::new();
    for line in BufReader::new(GzDecoder::new(file)).lines().take(FLIGHT_LINES) {
        let update: serde_json::Value = serde_json::from_str(&line.unwrap()).unwrap();
        let next = update["value"].to_string();
        let topic = update["topic"].to_string();
        if let Some(former) = values.insert(topic, next.clone()).filter(|former| *former != next) {
            pairs.push((former, next));
        }
    }
    let object = |changed: u32| -> String {
        let fields = (0..400).map(|field| format!("\"field{field}\":{},", field * 7_919 % 100_003));
        format!("{{{}\"changed\":{changed}}}", fields.collect::<String>())
    };
    let large = vec![(object(1_000), object(2_000))];
    let random = |seed: u64| -> String {
        let next = |number: u64| (number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 7) ^ seed;
        (seed..seed + 64).map(|number| format!("{:016x}", next(number))).collect()
    };
    let unlike = vec![(random(1), random(1_000_003))];
    let kinds =
        [("flights", pairs), ("large object, one field", large), ("1 KiB, all new", unlike)];
    for (name, pairs) in kinds {
        let (mut whole, mut sent, mut deltas) = (0, 0, 0);
        let mut buffer = BytesMut::new();
        for (former, next) in &pairs {
            buffer.clear();
            let is_delta = value_delta::put(&mut buffer, former.as_bytes(), next.as_bytes());
            whole += next.len();
            sent += if is_delta { buffer.len() } else { next.len() };
            deltas += usize::from(is_delta);
        }
        println!("{name}: {deltas} of {} values as deltas, {sent} of {whole} bytes", pairs.len());
        group.throughput(Throughput::Elements(pairs.len() as u64));
        group.bench_function(format!("{name}, write"), |bencher| {
            bencher.iter(|| {
                for (former, next) in &pairs {
                    buffer.clear();
                    black_box(value_delta::put(&mut buffer, former.as_bytes(), next.as_bytes()));
                }
            });
        });
    }
    group.finish();
}

criterion_group!(benches, encode, update, entry, delta);
criterion_main!(benches);
