//! Lists the crates in the binary, with their licences, for the kit. `build.rs` includes this file.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::fs;
use std::io;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

/// A crate that is compiled into the binary.
struct Crate {
    name: String,
    version: String,
    licence: String,
    /// The texts of its licence files.
    texts: BTreeSet<String>,
}

/// Returns the list in the format of `CycloneDX` 1.6, and the texts of all licences.
pub(crate) fn of_this_build() -> io::Result<(String, String)> {
    println!("cargo:rerun-if-changed=Cargo.lock");
    let crates = crates(&metadata()?)?;
    let components: Vec<Value> = crates.iter().map(component).collect();
    let list = json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": { "component": {
            "type": "application",
            "name": env!("CARGO_PKG_NAME"),
            "version": env!("CARGO_PKG_VERSION"),
            "licenses": [{ "expression": env!("CARGO_PKG_LICENSE") }],
        } },
        "components": components,
    });
    Ok((format!("{list:#}\n"), licences(&crates)))
}

/// What cargo says about all packages of the target. It downloads those that only tests need, which a first build has not.
fn metadata() -> io::Result<Value> {
    let variable = |name: &str| env::var(name).map_err(io::Error::other);
    let target = variable("TARGET")?;
    let output = Command::new(variable("CARGO")?)
        .args(["metadata", "--format-version=1", "--locked"])
        .args(["--filter-platform", &target])
        .output()?;
    if !output.status.success() {
        return Err(io::Error::other(String::from_utf8_lossy(&output.stderr)));
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// The crates that the package needs to run, directly or not, sorted by name.
fn crates(metadata: &Value) -> io::Result<Vec<Crate>> {
    let missing = || io::Error::other("cargo metadata has another form");
    let by_id = |list: &Value| -> BTreeMap<String, Value> {
        let items = list.as_array().into_iter().flatten();
        items
            .filter_map(|item| Some((item["id"].as_str()?.to_owned(), item.clone())))
            .collect()
    };
    let packages = by_id(&metadata["packages"]);
    let nodes = by_id(&metadata["resolve"]["nodes"]);
    let root = metadata["resolve"]["root"].as_str().ok_or_else(missing)?;
    let (mut open, mut known) = (vec![root.to_owned()], BTreeSet::new());
    while let Some(id) = open.pop() {
        let node = nodes.get(&id).ok_or_else(missing)?;
        for needed in node["deps"].as_array().into_iter().flatten() {
            let mut kinds = needed["dep_kinds"].as_array().into_iter().flatten();
            let id = needed["pkg"].as_str().ok_or_else(missing)?;
            if kinds.any(|kind| kind["kind"].is_null()) && known.insert(id.to_owned()) {
                open.push(id.to_owned());
            }
        }
    }
    let mut crates = Vec::new();
    for id in &known {
        let package = packages.get(id).ok_or_else(missing)?;
        let text = |field: &str| package[field].as_str().unwrap_or_default().to_owned();
        let manifest = text("manifest_path");
        let directory = Path::new(&manifest).parent().ok_or_else(missing)?;
        crates.push(Crate {
            name: text("name"),
            version: text("version"),
            licence: text("license").replace('/', " OR "),
            texts: licence_texts(directory)?,
        });
    }
    crates.sort_by(|a, b| (&a.name, &a.version).cmp(&(&b.name, &b.version)));
    Ok(crates)
}

fn licence_texts(directory: &Path) -> io::Result<BTreeSet<String>> {
    let mut texts = BTreeSet::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .to_uppercase();
        let starts = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];
        if starts.iter().any(|start| name.starts_with(start)) && path.is_file() {
            let text = String::from_utf8_lossy(&fs::read(&path)?).into_owned();
            texts.insert(text.trim().to_owned());
        }
    }
    Ok(texts)
}

fn component(one: &Crate) -> Value {
    json!({
        "type": "library",
        "name": one.name,
        "version": one.version,
        "licenses": [{ "expression": one.licence }],
        "purl": format!("pkg:cargo/{}@{}", one.name, one.version),
    })
}

/// Each text once, below the names of the crates that have it.
fn licences(crates: &[Crate]) -> String {
    let mut texts: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    let mut all = String::from("The binary contains these crates:\n\n");
    for one in crates {
        let name = format!("{} {}", one.name, one.version);
        all.push_str(&format!("{name}: {}\n", one.licence));
        for text in &one.texts {
            texts.entry(text).or_default().push(name.clone());
        }
    }
    let mut texts: Vec<(Vec<String>, &str)> =
        texts.into_iter().map(|(text, of)| (of, text)).collect();
    texts.sort();
    for (of, text) in texts {
        let line = "=".repeat(72);
        all.push_str(&format!("\n{line}\n{}\n{line}\n\n{text}\n", of.join(", ")));
    }
    all
}
