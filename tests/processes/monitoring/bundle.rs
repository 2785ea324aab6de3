//! `quorate bundle`.

use std::collections::BTreeMap;
use std::fs::{self, File};

use super::{printed, set_telemetry};
use crate::harness::Cluster;

/// The files of a new bundle, by their paths below its folder.
fn bundle(cluster: &Cluster, exit_code: i32) -> BTreeMap<String, String> {
    let file = cluster.dir.join(format!("{exit_code}.tar.gz"));
    let output = cluster.command(&["bundle"]).arg(&file).output().unwrap();
    assert_eq!(output.status.code(), Some(exit_code), "{output:?}");
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(File::open(file).unwrap()));
    let files = archive.entries().unwrap().map(Result::unwrap).map(|entry| {
        let path = entry.path().unwrap().display().to_string().replace("quorate-bundle/", "");
        (path, std::io::read_to_string(entry).unwrap())
    });
    files.collect()
}

#[test]
fn a_bundle_has_every_node_and_no_secret_and_needs_no_quorum() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(dir.path(), &["--no-restart"]);
    let debug = "log_filter = 'info,quorate_gateway=debug'";
    set_telemetry(&mut cluster, [debug, &format!("{debug}\nlog_format = 'json'"), ""]);
    printed(&cluster, "topics set private/a private --add string");
    printed(&cluster, "collectors put all --topics ?.*// --by path:1");
    let text = |file: &str| fs::read_to_string(cluster.dir.join(file)).unwrap();
    // A password in place of the name, at each node.
    let mut profile: toml::Table = text("client.toml").parse().unwrap();
    profile["principal"] = "private".into();
    for address in profile["addresses"].as_array().unwrap().clone() {
        profile["addresses"] = vec![address].into();
        let file = cluster.dir.join("wrong.toml");
        fs::write(&file, profile.to_string()).unwrap();
        let refused = cluster.command(&["cluster", "status", "--profile"]).arg(file).output();
        assert_eq!(refused.unwrap().status.code(), Some(3));
    }

    let files = bundle(&cluster, 0);
    assert!(!text("n1/node.log").contains("private") && files["status.json"].contains("leader"));
    for node in ["n1", "n2", "n3"] {
        for (file, part) in [
            ("settings.json", "client.listen"),
            ("metrics.txt", "quorate_topics_present"),
            ("history.csv", "quorate_updates_applied_total"),
            ("log.txt", "Q-500"),
        ] {
            assert!(files[&format!("{node}/{file}")].contains(part), "{node}/{file}");
        }
    }
    for secret in ["private", text("admin.password").trim(), "PRIVATE KEY", "argon2", "DEBUG"] {
        assert_eq!(files.iter().find(|(_, text)| text.contains(secret)), None, "{secret}");
    }

    cluster.kill("n2");
    cluster.kill("n3");
    let files = bundle(&cluster, 1);
    assert!(files["bundle.json"].contains("n3/log.txt") && files["n1/log.txt"].contains("Q-001"));
}
