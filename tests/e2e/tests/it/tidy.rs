//! Checks source rules that no lint covers: the names that pure packages may use, file length, module headers, and that
//! the documentation lists everything the code offers.

#![expect(clippy::disallowed_methods, reason = "these tests read the project's own files")]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use toml::{Table, Value};

/// The files that may use what `.clippy.toml` bans, in whole or in one place: the runtime itself, code that runs outside
/// any node, and tests that use real I/O.
const BAN_EXEMPT_FILES: &[&str] = &[
    "central/consensus/src/raft_metrics.rs",
    "central/services/src/backup/tests.rs",
    "central/services/src/usage/clickhouse_store/tests.rs",
    "central/usage/src/query/groups.rs",
    "central/usage/src/tests.rs",
    "deploy/cli/build.rs",
    "deploy/cli/src/backup.rs",
    "deploy/cli/tests/it/commands.rs",
    "deploy/cli/tests/it/preload.rs",
    "deploy/cli/tests/it/serve.rs",
    "deploy/cli/tests/it/up.rs",
    "deploy/commands/src/environment.rs",
    "deploy/commands/src/files.rs",
    "deploy/commands/src/join.rs",
    "edge/core/benches/admission.rs",
    "edge/dns/benches/answers.rs",
    "edge/steering/benches/decision.rs",
    "edge/tests/it/clients.rs",
    "shared/mesh/src/pki.rs",
    "shared/mesh/src/tests/reconnecting.rs",
    "shared/rules/benches/evaluation.rs",
    "shared/runtime/src/host.rs",
    "shared/runtime/src/lock.rs",
    "shared/runtime/src/quic.rs",
    "shared/runtime/src/real.rs",
    "shared/signing/src/jwt.rs",
    "shared/telemetry/src/logs/queue.rs",
    "shared/tokens/src/vocabulary.rs",
    "shared/wire/tests/it/golden.rs",
    "simulations/hooks/src/steps.rs",
    "simulations/hooks/tests/interposed.rs",
    "simulations/planet/src/system.rs",
    "simulations/src/engine/clock.rs",
    "simulations/src/engine/disk/process.rs",
    "simulations/src/engine/machine.rs",
    "simulations/src/engine/run.rs",
    "simulations/src/files.rs",
    "simulations/src/real.rs",
    "simulations/src/real/actor.rs",
    "simulations/src/threads.rs",
    "simulations/tests/it/consensus.rs",
    "simulations/tests/it/edges.rs",
    "simulations/tests/it/engine.rs",
    "simulations/tests/it/whole_mesh.rs",
    "tests/e2e/src/lib.rs",
    "tests/e2e/tests/it/backup.rs",
    "tests/e2e/tests/it/direct.rs",
    "tests/e2e/tests/it/joining.rs",
    "tests/e2e/tests/it/layers.rs",
    "tests/e2e/tests/it/operating.rs",
    "tests/e2e/tests/it/rotation.rs",
    "tests/e2e/tests/it/tidy.rs",
    "tests/e2e/tests/it/upstream.rs",
    "tests/e2e/tests/it/usage.rs",
    "tests/generated/src/lib.rs",
    "tests/kit/src/golden.rs",
];

/// Longest a file may be above its tests, in lines.
const MAX_LINES: usize = 600;

#[test]
fn pure_packages_name_no_io_clock_or_randomness() {
    let impure_crates =
        ["tokio", "hyper", "quinn", "rustls", "rand", "getrandom", "reqwest", "axum", "runtime", "mesh"];
    let impure_paths = [
        "std::net::Tcp",
        "std::net::Udp",
        "ToSocketAddrs",
        "std::fs",
        "std::thread",
        "SystemTime",
        "Instant::now",
        "std::process",
        "std::env",
    ];
    let mut faults = Vec::new();
    let workspace = manifest(".");
    let pure = workspace["workspace"]["metadata"]["pure"].as_array().unwrap();
    for package in pure.iter().map(|package| package.as_str().unwrap()) {
        let manifest = fs::read_to_string(root().join(package).join("Cargo.toml")).unwrap();
        let runtime = manifest.split("[dev-dependencies]").next().unwrap_or_default();
        for name in impure_crates {
            if runtime
                .lines()
                .any(|line| line.starts_with(&format!("{name}.")) || line.starts_with(&format!("{name} ")))
            {
                faults.push(format!("{package}/Cargo.toml depends on {name}"));
            }
        }
        for file in sources(&root().join(package).join("src")) {
            for path in impure_paths {
                if above_tests(&file).contains(path) {
                    faults.push(format!("{} names {path}", shown(&file)));
                }
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn the_executable_depends_on_no_simulation_or_test_code() {
    let workspace = manifest(".");
    let declared = &workspace["workspace"]["dependencies"];
    let mut faults = Vec::new();
    let mut visited = BTreeSet::new();
    let mut pending = vec!["deploy/cli"];
    while let Some(package) = pending.pop() {
        if !visited.insert(package) {
            continue;
        }
        let manifest = manifest(package);
        let targets = manifest.get("target").and_then(Value::as_table).into_iter().flat_map(Table::values);
        let tables = targets
            .chain([&manifest])
            .flat_map(|scope| ["dependencies", "build-dependencies"].map(|kind| scope.get(kind)?.as_table()));
        for (name, own) in tables.flatten().flatten() {
            let inherited = declared.get(name);
            if own.get("path").is_some() {
                faults.push(format!("{package} names {name} by path, not through the workspace"));
            }
            if name == "tokio" && [Some(own), inherited].into_iter().flatten().any(enables_test_util) {
                faults.push(format!("{package} enables tokio's test-util"));
            }
            match inherited.and_then(|entry| entry.get("path")?.as_str()) {
                Some(path) if path.starts_with("simulations") || path.starts_with("tests") => {
                    faults.push(format!("{package} depends on {path}"));
                }
                path => pending.extend(path),
            }
        }
    }
    assert!(visited.contains("shared/runtime"), "dependencies were not followed: {visited:?}");
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn every_package_is_described_and_the_shared_ones_are_listed() {
    let workspace = manifest(".");
    let list = fs::read_to_string(root().join("shared/README.md")).unwrap();
    let mut faults = Vec::new();
    for member in workspace["workspace"]["members"].as_array().unwrap() {
        let package = member.as_str().unwrap();
        let manifest = manifest(package);
        let Some(description) = manifest["package"].get("description").and_then(Value::as_str) else {
            faults.push(format!("{package}/Cargo.toml has no description"));
            continue;
        };
        if let Some(name) = package.strip_prefix("shared/") {
            let row = format!("| `{name}` | {} |", description.trim_end_matches('.'));
            if !list.contains(&row) {
                faults.push(format!("shared/README.md lacks the row {row}"));
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn files_are_short_and_say_what_they_decide() {
    let mut faults = Vec::new();
    for file in all_sources() {
        let text = above_tests(&file);
        let lines = text.lines().count();
        let is_test = file.components().any(|part| part.as_os_str() == "tests") || file.ends_with("tests.rs");
        if lines > MAX_LINES && !is_test {
            faults.push(format!("{} has {lines} lines", shown(&file)));
        }
        let doc = text.lines().find(|line| !line.starts_with("#!") && !line.is_empty()).unwrap_or_default();
        if !is_test && (!doc.starts_with("//! ") || doc.len() < 10) {
            faults.push(format!("{} opens without a module doc", shown(&file)));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

/// A dialect's fixtures are listed by name in the test of its name.
#[test]
fn each_fixture_of_a_dialect_is_used() {
    let tests = root().join("shared/dialect/tests");
    let mut unused = Vec::new();
    for folder in fs::read_dir(tests.join("fixtures")).unwrap().map(|folder| folder.unwrap().path()) {
        let user =
            fs::read_to_string(tests.join("it").join(folder.file_name().unwrap()).with_extension("rs"))
                .unwrap();
        for file in fs::read_dir(&folder).unwrap() {
            let name = file.unwrap().file_name().into_string().unwrap();
            if !user.contains(&format!("\"{name}\"")) {
                unused.push(shown(&folder.join(name)));
            }
        }
    }
    assert!(unused.is_empty(), "{unused:#?}");
}

#[test]
fn only_listed_files_lift_the_bans() {
    let ban = concat!("clippy::", "disallowed_");
    let mut lifting: Vec<_> = all_sources()
        .into_iter()
        .filter(|file| fs::read_to_string(file).unwrap().contains(ban))
        .map(|file| shown(&file))
        .collect();
    lifting.sort_unstable();
    assert_eq!(lifting, BAN_EXEMPT_FILES);
}

#[test]
fn every_selection_among_futures_is_in_order() {
    let select = concat!("select", "! {");
    let mut faults = Vec::new();
    for file in all_sources() {
        let text = fs::read_to_string(&file).unwrap();
        for (number, (line, next)) in (1..).zip(text.lines().zip(text.lines().skip(1))) {
            if line.contains(select) && !line.contains("cfg_select!") && next.trim() != "biased;" {
                faults.push(format!("{}:{number}", shown(&file)));
            }
        }
    }
    assert!(
        faults.is_empty(),
        "a race that is drawn differs from run to run; begin with `biased;`: {faults:#?}"
    );
}

#[test]
fn every_fixture_is_used() {
    let mut unused = Vec::new();
    for fixture in
        walk(&root()).into_iter().filter(|path| path.components().any(|part| part.as_os_str() == "fixtures"))
    {
        let name = fixture.file_name().unwrap().to_string_lossy().into_owned();
        if !all_sources().iter().any(|source| fs::read_to_string(source).unwrap().contains(&name)) {
            unused.push(shown(&fixture));
        }
    }
    assert!(unused.is_empty(), "{unused:#?}");
}

#[test]
fn documents_hold_no_conflict_markers() {
    let has_marker =
        |file: &PathBuf| String::from_utf8_lossy(&fs::read(file).unwrap()).contains("\n<<<<<<< ");
    let marked: Vec<_> = walk(&root().join("docs")).into_iter().filter(has_marker).collect();
    assert!(marked.is_empty(), "{marked:#?}");
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().to_owned()
}

fn manifest(package: &str) -> Value {
    let text = fs::read_to_string(root().join(package).join("Cargo.toml")).unwrap();
    Value::Table(text.parse().unwrap())
}

fn enables_test_util(dependency: &Value) -> bool {
    let features = dependency.get("features").and_then(Value::as_array);
    features.into_iter().flatten().any(|feature| feature.as_str() == Some("test-util"))
}

fn all_sources() -> Vec<PathBuf> {
    let tops = ["shared", "edge", "central", "deploy", "simulations", "tests"];
    tops.iter().flat_map(|top| sources(&root().join(top))).collect()
}

fn sources(dir: &Path) -> Vec<PathBuf> {
    walk(dir).into_iter().filter(|path| path.extension().is_some_and(|ext| ext == "rs")).collect()
}

fn walk(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut entries: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    entries.sort_unstable();
    for path in entries {
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if path.is_dir() && name != "target" && !name.starts_with('.') {
            found.extend(walk(&path));
        } else if path.is_file() {
            found.push(path);
        }
    }
    found
}

fn above_tests(file: &Path) -> String {
    let text = fs::read_to_string(file).unwrap();
    text.split("\n#[cfg(test)]\nmod tests").next().unwrap_or_default().to_owned()
}

fn shown(path: &Path) -> String {
    path.strip_prefix(root()).unwrap_or(path).display().to_string()
}
