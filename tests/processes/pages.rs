//! Runs the examples of pages under `docs/`, and of the README, as the pages show them.
//!
//! A block that begins with `# NAME.toml`, `# NAME.txt` or `# NAME.py` is written to that file. In a `console` block, a line with a
//! prompt (`$ `, or `n1$ ` on one machine of several) is run by bash, and the lines below it are its output; `…` stands
//! for any text. Nodes, and commands that end with `&` or `# until Ctrl-C`, run until the end of the page. Rust blocks
//! are compiled by `cargo test --doc`.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use tempfile::TempDir;

use super::harness::{BINARY, Cluster, Owned, free_base_port, wait};

/// How long a command may take to print what the page shows: a cluster may have to be formed first.
const OUTPUT_PATIENCE: Duration = Duration::from_secs(60);

const VERIFICATION: &str = "docs/operate/verify-backup.md";
const TROUBLESHOOTING: &str = "docs/operate/troubleshooting.md";
/// From this heading on, the examples of [`TROUBLESHOOTING`] use the deployed cluster.
const LOST_PASSWORD: &str = "Reset a lost admin password";

/// A reader who follows a page.
struct Reader {
    dir: TempDir,
    /// Settings of the shell so far.
    shell: String,
    /// What runs beside the commands.
    programs: Vec<Owned>,
}

/// A command of a page and the output that follows it there.
#[derive(Debug, Default)]
struct Step {
    command: String,
    output: Vec<String>,
}

impl Reader {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let programs = dir.path().join("bin");
        fs::create_dir(&programs).unwrap();
        symlink(BINARY, programs.join("quorate")).unwrap();
        let shell = format!("exec 2>&1\nexport PATH={}:$PATH\n", programs.display());
        Self { dir, shell, programs: Vec::new() }
    }

    /// Does what the page says, block by block; the number of commands.
    fn follow(&mut self, page: &str) -> usize {
        let mut commands = 0;
        let mut parts = page.split("\n```");
        parts.next();
        while let Some(block) = parts.next() {
            let (language, text) = block.split_once('\n').unwrap_or((block, ""));
            match language {
                "toml" | "text" | "python" => self.write(text),
                "console" => {
                    for step in steps(text) {
                        self.run(&step);
                        commands += 1;
                    }
                }
                "rust,no_run" | "yaml" => {}
                // `tests/web/example/chat/nginx.mjs` runs it.
                "nginx" => {}
                other => panic!("no test runs a block of {other:?}"),
            }
            assert!(parts.next().is_some_and(|text| text.starts_with('\n')), "a block is open");
        }
        commands
    }

    fn write(&self, text: &str) {
        // Others are parts of a file.
        let name = text.lines().next().and_then(|line| line.strip_prefix("# "));
        let name = name.filter(|name| [".toml", ".txt", ".py"].iter().any(|it| name.ends_with(it)));
        let Some(name) = name else { return };
        fs::write(self.dir.path().join(name), format!("{text}\n")).unwrap();
    }

    fn run(&mut self, step: &Step) {
        if step.command.starts_with("export ") {
            self.shell += &format!("{}\n", step.command);
            return;
        }
        let is_node = step.command.starts_with("quorate run ");
        let program =
            [" &", "# until Ctrl-C"].iter().find_map(|end| step.command.strip_suffix(end));
        if let Some(program) = program.or_else(|| is_node.then_some(step.command.as_str())) {
            // An event stream that its node cannot serve now ends, and a browser connects again.
            let mut program = match program.starts_with("curl ") {
                true => self.bash(&format!("while {program}; do sleep 1; done")),
                false => self.bash(&format!("exec {program}")),
            };
            let printed = self.dir.path().join("programs.txt");
            let printed = File::options().create(true).append(true).open(printed).unwrap();
            program.stdout(printed);
            self.programs.push(Owned(program.spawn().unwrap()));
            return;
        }
        // What each try has printed: a command that changes something prints that only once.
        let mut found: Vec<String> = Vec::new();
        let matched = wait(OUTPUT_PATIENCE, || {
            let output = self.bounded(&step.command).output().unwrap();
            let printed = String::from_utf8_lossy(&output.stdout).into_owned();
            let is_as_shown = match step.output.is_empty() {
                true => output.status.success(),
                false => is_shown(&step.output, &printed),
            };
            if found.last() != Some(&printed) {
                found.push(printed);
            }
            is_as_shown.then_some(())
        });
        if matched.is_none() {
            // What programs that still run have written there.
            let files = self.bash("tail -n 20 *.txt").output().unwrap();
            let (found, files) = (found.join("\nthen\n"), String::from_utf8_lossy(&files.stdout));
            panic!("{step:#?}\nprinted\n{found}\nfiles\n{files}");
        }
    }

    /// A command that is ended after [`OUTPUT_PATIENCE`]: a page may wait in a loop for a node that never stops.
    fn bounded(&self, command: &str) -> Command {
        let seconds = OUTPUT_PATIENCE.as_secs();
        let mut bash = self.bash(&format!("exec timeout {seconds} bash -c \"$PAGE_COMMAND\""));
        bash.env("PAGE_COMMAND", command);
        bash
    }

    fn bash(&self, command: &str) -> Command {
        let mut bash = Command::new("bash");
        bash.arg("-c").arg(format!("{}{command}", self.shell));
        bash.current_dir(self.dir.path()).stdin(Stdio::null());
        bash
    }
}

/// The text of a page, by its path in the repository.
fn page(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

/// Pages whose examples continue one another.
fn pages(paths: &[&str]) -> String {
    paths.iter().copied().map(page).collect()
}

/// The text before and after a heading of a page whose examples need two different clusters.
fn halves(path: &str, heading: &str) -> (String, String) {
    let page = page(path);
    let (before, after) = page.split_once(&format!("## {heading}\n")).expect("the heading exists");
    (before.to_owned(), after.to_owned())
}

/// The commands of a console block.
fn steps(block: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for line in block.lines() {
        match line.split_once("$ ") {
            Some((prompt, command)) if prompt.len() <= 2 => {
                steps.push(Step { command: command.to_owned(), output: Vec::new() });
            }
            _ => steps.last_mut().expect("output follows a command").output.push(line.to_owned()),
        }
    }
    steps
}

/// Whether the output is what the page shows; the width of gaps does not matter.
fn is_shown(expected: &[String], found: &str) -> bool {
    let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    // On a busy machine a command says that it waits, though not on the page.
    let found = found.lines().filter(|line| !line.starts_with("waiting for "));
    let found: Vec<String> = found.map(words).collect();
    found.len() == expected.len()
        && found.iter().zip(expected).all(|(found, expected)| is_like(&words(expected), found))
}

/// Whether `text` is `pattern`, in which `…` stands for any text.
fn is_like(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('…') else { return pattern == text };
    let Some(mut text) = text.strip_prefix(start) else { return false };
    let mut parts: Vec<&str> = rest.split('…').collect();
    let end = parts.pop().unwrap_or_default();
    for part in parts {
        let Some((_, after)) = text.split_once(part) else { return false };
        text = after;
    }
    text.ends_with(end)
}

#[test]
fn a_cluster_of_three_is_deployed_and_operated_as_the_pages_say() {
    // The addresses of the pages, on loopback, apart from those of other runs.
    let run = std::process::id() % 60_000;
    let network = format!("127.{}.{}.1", 1 + run / 250, 1 + run % 250);
    let mut reader = Reader::new();
    let whole = |path| (path, page(path));
    for (path, page) in [
        whole("docs/operate/cluster.md"),
        whole("docs/operate/web-port.md"),
        whole("docs/secure/certificates.md"),
        whole("docs/operate/restart.md"),
        whole("docs/operate/members.md"),
        whole("docs/operate/data-directory.md"),
        whole("docs/operate/backup.md"),
        whole("docs/operate/restore-topics.md"),
        whole("docs/operate/restore.md"),
        // `tests/backup/drill.py` runs the drill.
        (VERIFICATION, halves(VERIFICATION, "Restore drill").0),
        (TROUBLESHOOTING, halves(TROUBLESHOOTING, LOST_PASSWORD).1),
    ] {
        let page = page.replace("10.0.0.1", &network);
        // On loopback the port for health needs no firewall.
        let lines = page.split_inclusive('\n');
        let page: String = lines.filter(|line| !line.starts_with("warning: http.listen")).collect();
        for (number, part) in page.split("\nAfter the restart,").enumerate() {
            if number > 0 {
                restart_in_turn(&mut reader, &network);
            }
            assert!(reader.follow(part) >= 1, "{path}");
        }
    }
}

/// The rolling restart to which a page refers its reader.
fn restart_in_turn(reader: &mut Reader, network: &str) {
    for node in 1..=3 {
        let commands = format!(
            "$ curl -fs http://{network}{node}:7402/safe-to-stop\n\
             $ kill $(cat n{node}/pid); while [ -e n{node}/pid ]; do sleep 0.1; done\n\
             $ quorate run --config n{node}.toml"
        );
        for step in steps(&commands) {
            reader.run(&step);
        }
    }
}

#[test]
fn the_examples_of_the_configuration_print_what_the_page_shows() {
    assert!(Reader::new().follow(&page("docs/operate/configuration.md")) >= 2);
}

#[test]
fn the_imports_print_what_the_page_shows() {
    let mut reader = Reader::new();
    let files = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/diffusion/5");
    symlink(files, reader.dir.path().join("etc")).unwrap();
    let files = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/mosquitto/site");
    symlink(files, reader.dir.path().join("mosquitto")).unwrap();
    let cluster = Cluster::start(reader.dir.path(), &[]);
    let profile = cluster.dir.join("client.toml");
    reader.shell += &format!("export QUORATE_PROFILE={}\n", profile.display());
    let pages = pages(&["docs/start/from-mosquitto.md", "docs/start/from-diffusion.md"]);
    assert_eq!(reader.follow(&pages), 6);
}

/// Follows a page beside a new cluster; gives the number of its commands.
fn follow_beside_a_cluster(page: &str) -> usize {
    let mut reader = Reader::new();
    let cluster = Cluster::start(reader.dir.path(), &[]);
    let profile = cluster.dir.join("client.toml");
    reader.shell += &format!("export QUORATE_PROFILE={}\n", profile.display());
    reader.follow(page)
}

#[test]
fn the_examples_of_loading_print_what_the_page_shows() {
    assert!(follow_beside_a_cluster(&page("docs/guides/loading.md")) >= 13);
}

#[test]
fn the_examples_of_topics_print_what_the_page_shows() {
    let pages = pages(&[
        "docs/guides/topics.md",
        "docs/guides/replay.md",
        "docs/guides/removal-policies.md",
    ]);
    assert!(follow_beside_a_cluster(&pages) >= 10);
}

#[test]
fn the_examples_of_sessions_print_what_the_page_shows() {
    assert!(follow_beside_a_cluster(&page("docs/guides/sessions.md")) >= 5);
}

#[test]
fn the_examples_of_locks_print_what_the_page_shows() {
    assert!(follow_beside_a_cluster(&page("docs/guides/locks.md")) >= 5);
}

#[test]
fn the_examples_of_security_print_what_the_page_shows() {
    let pages = pages(&[
        "docs/secure/permissions.md",
        "docs/secure/credentials.md",
        "docs/secure/revoke.md",
        "docs/secure/audit.md",
    ]);
    assert!(follow_beside_a_cluster(&pages) >= 10);
}

#[test]
fn the_examples_of_time_series_print_what_the_page_shows() {
    assert!(follow_beside_a_cluster(&page("docs/guides/time-series.md")) >= 10);
}

#[test]
fn the_examples_of_requests_print_what_the_page_shows() {
    assert!(follow_beside_a_cluster(&page("docs/guides/requests.md")) >= 5);
}

#[test]
fn the_examples_of_views_print_what_the_page_shows() {
    let pages = pages(&["docs/guides/views.md", "docs/reference/view-syntax.md"]);
    assert!(follow_beside_a_cluster(&pages) >= 10);
}

#[test]
fn the_examples_of_monitoring_print_what_the_page_shows() {
    let (bundle, _) = halves(TROUBLESHOOTING, LOST_PASSWORD);
    let pages = bundle + &page("docs/operate/observability.md");
    assert!(follow_beside_a_cluster(&pages) >= 5);
}

#[test]
fn the_examples_of_session_trees_print_what_the_page_shows() {
    assert!(follow_beside_a_cluster(&page("docs/guides/session-trees.md")) >= 10);
}

/// Follows a page beside a new cluster, whose nodes have other ports than on the page; gives the number of its commands.
fn follow_over_http(page: &str) -> usize {
    let mut reader = Reader::new();
    let dir = reader.dir.path().to_owned();
    let cluster = Cluster::start(&dir, &[]);
    symlink(&cluster.dir, dir.join("quorate-dev")).unwrap();
    // Where no terminal is, curl shows its progress among the output.
    fs::write(dir.join(".curlrc"), "silent\nshow-error\n").unwrap();
    reader.shell += &format!("export CURL_HOME={}\n", dir.display());
    reader.shell += "export QUORATE_PROFILE=quorate-dev/client.toml\n";
    let mut page = page.to_owned();
    for (node, shown) in [("n1", 7403), ("n2", 7413), ("n3", 7423)] {
        let settings = fs::read_to_string(cluster.dir.join(node).join("node.toml")).unwrap();
        let (_, web) = settings.split_once("[web]\nlisten = \"").unwrap();
        let (address, _) = web.split_once('"').unwrap();
        page = page.replace(&format!("127.0.0.1:{shown}"), address);
        let (_, port) = settings.split_once("[mqtt]\nlisten = \"127.0.0.1:").unwrap();
        let (port, _) = port.split_once('"').unwrap();
        page = page.replace(&format!("-p {}", shown + 1), &format!("-p {port}"));
    }
    reader.follow(&page)
}

#[test]
fn the_examples_of_topics_over_http_print_what_the_page_shows() {
    let pages = pages(&["docs/clients/http.md", "docs/clients/http-bulk.md"]);
    assert!(follow_over_http(&pages) >= 15);
}

#[test]
fn the_examples_of_server_sent_events_print_what_the_page_shows() {
    assert!(follow_over_http(&page("docs/clients/server-sent-events.md")) >= 9);
}

#[test]
fn the_examples_of_private_rooms_print_what_the_page_shows() {
    assert!(follow_over_http(&page("docs/secure/membership.md")) >= 11);
}

#[test]
fn the_examples_of_transactions_print_what_the_page_shows() {
    assert!(follow_over_http(&page("docs/guides/transactions.md")) >= 15);
}

#[test]
fn the_examples_of_work_queues_print_what_the_page_shows() {
    // `tests/python/test_page.py` runs the worker that needs Paho.
    let pages =
        pages(&["docs/guides/work-queues.md", "docs/operate/queues.md", "docs/mqtt/workers.md"]);
    assert!(follow_over_http(&pages) >= 30);
}

#[test]
fn the_examples_of_webhooks_print_what_the_page_shows() {
    let page = page("docs/guides/webhooks.md").replace("8080", &free_base_port().to_string());
    assert!(follow_over_http(&page) >= 9);
}

#[test]
fn the_examples_of_mqtt_print_what_the_page_shows() {
    Command::new("mosquitto_pub")
        .arg("--help")
        .output()
        .expect("this test needs mosquitto-clients");
    let pages = pages(&["docs/mqtt/connect.md", "docs/mqtt/sessions.md"]);
    assert!(follow_over_http(&pages) >= 5);
}

#[test]
fn the_examples_of_the_readme_print_what_it_shows() {
    let readme = page("README.md");
    // What comes before builds the program and starts the cluster.
    let (_, examples) = readme.split_once("\nWith `quorate dev` running").unwrap();
    // What comes after builds other programs.
    let (examples, _) = examples.split_once("\n## Write a client").unwrap();
    let data = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/");
    assert!(follow_over_http(&examples.replace("tests/data/", data)) >= 8);
}

#[test]
fn the_examples_of_remote_servers_print_what_the_page_shows() {
    let mut reader = Reader::new();
    let cluster = Cluster::start(reader.dir.path(), &[]);
    symlink(&cluster.dir, reader.dir.path().join("quorate-dev")).unwrap();
    // The other cluster of the page. The commands are repeated until it serves.
    let port = free_base_port().to_string();
    let mut other = Command::new(BINARY);
    other.args(["dev", "--nodes", "1", "--base-port", &port, "--dir", "paris"]);
    other.current_dir(reader.dir.path()).stdin(Stdio::null()).stdout(Stdio::null());
    let _other = Owned(other.spawn().unwrap());
    let profile = cluster.dir.join("client.toml");
    reader.shell += &format!("export QUORATE_PROFILE={}\n", profile.display());
    let address = format!("127.0.0.1:{port}");
    let page = page("docs/guides/remotes.md").replace("127.0.0.1:7500", &address);
    assert!(reader.follow(&page) >= 10);
}

#[test]
fn what_is_replicated_changes_by_the_commands_that_the_node_prints() {
    let _turn = super::harness::take_turn();
    // The base port ends with a zero, as in the examples.
    let ports = format!("127.0.0.1:{}", free_base_port() / 10);
    let page = page("tests/fixtures/replication_change.txt").replace("127.0.0.1:760", &ports);
    assert!(Reader::new().follow(&page) >= 15);
}

#[test]
fn the_examples_of_several_clusters_print_what_the_page_shows() {
    let _turn = super::harness::take_turn();
    let mut page = page("docs/operate/scaling.md");
    for shown in [7500, 7600, 7700] {
        let port = free_base_port();
        for before in ["--base-port ", "127.0.0.1:"] {
            page = page.replace(&format!("{before}{shown}"), &format!("{before}{port}"));
        }
    }
    assert!(Reader::new().follow(&page) >= 20);
}

#[test]
fn output_is_compared_with_what_a_page_shows() {
    let shown = ["a  …  c".to_owned(), "…".to_owned(), "1 … 2 … 3".to_owned()];
    assert!(is_shown(&shown, "a b c\nx\n1 y 2 z 3\n"));
    for other in
        ["a b c\nx\n", "a b\nx\n1 y 2 z 3\n", "a b c\nx\n1 y 3\n", "a b c\nx\n1 2 3\nmore\n"]
    {
        assert!(!is_shown(&shown, other), "{other:?}");
    }
    let steps = steps("$ one\nits output\nn1$ two\n");
    assert_eq!(steps.len(), 2);
    assert_eq!((steps[0].output.len(), steps[1].command.as_str()), (1, "two"));
}
