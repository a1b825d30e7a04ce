//! Checks the graph of the workspace's crates against groups, layers, exceptions, forbidden edges and owners.
//!
//! Pure but for its input: what `cargo metadata --no-deps` prints. Production and build dependencies count everywhere;
//! development dependencies count between our own crates, since they too can make a crate impossible to build alone.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

/// What a dependency is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DependencyKind {
    Normal,
    Build,
    Dev,
}

/// Dependency of one crate on another.
#[derive(Clone, Debug)]
pub(crate) struct CrateDependency {
    pub(crate) name: String,
    pub(crate) kind: DependencyKind,
}

/// One crate of the workspace.
#[derive(Clone, Debug)]
pub(crate) struct WorkspaceCrate {
    pub(crate) name: String,
    /// Its folder in `crates/`; `None` for a crate elsewhere.
    pub(crate) group: Option<String>,
    pub(crate) dependencies: Vec<CrateDependency>,
}

/// An edge that stands against the layers.
pub(crate) struct LayerException {
    pub(crate) from: &'static str,
    pub(crate) to: &'static str,
    pub(crate) kind: DependencyKind,
    pub(crate) reason: &'static str,
}

/// Who may use an external dependency.
pub(crate) struct DependencyOwner {
    /// A name; `*` at its end stands for anything.
    pub(crate) dependency: &'static str,
    pub(crate) crates: &'static [&'static str],
    /// Whether all roles may, too.
    pub(crate) roles: bool,
}

/// Rules that the dependency graph must keep.
pub(crate) struct LayerRules<'a> {
    pub(crate) groups: &'a [&'a str],
    pub(crate) layers: &'a [&'a [&'a str]],
    pub(crate) exceptions: &'a [LayerException],
    pub(crate) forbidden: &'a [(&'a str, &'a str, &'a str)],
    pub(crate) owners: &'a [DependencyOwner],
    pub(crate) roles: &'a [&'a str],
}

/// Reads what cargo printed.
pub(crate) fn packages(metadata: &Value) -> Vec<WorkspaceCrate> {
    let text = |value: &Value| value.as_str().expect("cargo metadata names every package").to_owned();
    let root = text(&metadata["workspace_root"]);
    let dependency = |value: &Value| CrateDependency {
        name: text(&value["name"]),
        kind: match value["kind"].as_str() {
            None => DependencyKind::Normal,
            Some("build") => DependencyKind::Build,
            Some("dev") => DependencyKind::Dev,
            Some(other) => panic!("cargo metadata has a new kind of dependency: {other}"),
        },
    };
    let package = |value: &Value| WorkspaceCrate {
        name: text(&value["name"]),
        group: group_of(&text(&value["manifest_path"]), &root),
        dependencies: value["dependencies"].as_array().into_iter().flatten().map(dependency).collect(),
    };
    metadata["packages"].as_array().into_iter().flatten().map(package).collect()
}

fn group_of(manifest: &str, root: &str) -> Option<String> {
    let within = Path::new(manifest).strip_prefix(Path::new(root).join("crates")).ok()?;
    Some(within.iter().next()?.to_string_lossy().into_owned())
}

/// Returns what a crate links: its dependencies, and those of each of our crates among them.
pub(crate) fn linked<'a>(packages: &'a [WorkspaceCrate], name: &'a str) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    let mut pending = vec![name];
    while let Some(name) = pending.pop() {
        let Some(package) = packages.iter().find(|package| package.name == name) else { continue };
        for dependency in &package.dependencies {
            if dependency.kind == DependencyKind::Normal && found.insert(dependency.name.as_str()) {
                pending.push(&dependency.name);
            }
        }
    }
    found
}

/// Returns every breach of the rules, one sentence each.
pub(crate) fn check(packages: &[WorkspaceCrate], rules: &LayerRules<'_>) -> Vec<String> {
    let mut errors = check_table(packages, rules);
    for package in packages {
        for dependency in &package.dependencies {
            let error = match packages.iter().find(|other| other.name == dependency.name) {
                Some(imported) => check_edge(package, imported, dependency.kind, rules),
                None => check_owner(&package.name, dependency, rules),
            };
            errors.extend(error);
        }
    }
    errors
}

/// Holds the table against the crates: each crate has one layer and a known group, and each name of the table is a crate.
fn check_table(packages: &[WorkspaceCrate], rules: &LayerRules<'_>) -> Vec<String> {
    let listed: Vec<_> = rules.layers.iter().flat_map(|layer| layer.iter().copied()).collect();
    let mut errors = Vec::new();
    for package in packages {
        match listed.iter().filter(|name| **name == package.name).count() {
            0 => errors.push(format!("crate {} stands in no layer", package.name)),
            1 => {}
            _ => errors.push(format!("crate {} stands in several layers", package.name)),
        }
        if package.group.is_some() && group_rank(package, rules).is_none() {
            errors.push(format!("crate {} lies in an unknown group", package.name));
        }
    }
    for name in listed {
        if !packages.iter().any(|package| package.name == name) {
            errors.push(format!("the layers name {name}, which is no crate"));
        }
    }
    errors.extend(
        rules
            .exceptions
            .iter()
            .filter(|exception| exception.reason.is_empty())
            .map(|exception| format!("the exception {} -> {} has no reason", exception.from, exception.to)),
    );
    errors
}

fn layer_of(name: &str, rules: &LayerRules<'_>) -> Option<usize> {
    rules.layers.iter().position(|layer| layer.contains(&name)).map(|index| index + 1)
}

fn group_rank(package: &WorkspaceCrate, rules: &LayerRules<'_>) -> Option<usize> {
    let group = package.group.as_deref()?;
    rules.groups.iter().position(|known| *known == group)
}

fn check_edge(
    importer: &WorkspaceCrate,
    imported: &WorkspaceCrate,
    kind: DependencyKind,
    rules: &LayerRules<'_>,
) -> Option<String> {
    let from = importer.name.as_str();
    let to = imported.name.as_str();
    let forbidden = rules.forbidden.iter().find(|(a, b, _)| (*a, *b) == (from, to));
    if let Some((_, _, reason)) = forbidden.filter(|_| kind != DependencyKind::Dev) {
        return Some(format!("{from} must not import {to}: {reason}"));
    }
    if rules.exceptions.iter().any(|e| e.from == from && e.to == to && e.kind == kind) {
        return None;
    }
    if let (Some(own), Some(other)) = (group_rank(importer, rules), group_rank(imported, rules))
        && own < other
    {
        let groups = rules.groups;
        return Some(format!(
            "{}/{from} imports {}/{to}: no edge runs to a higher group",
            groups[own], groups[other]
        ));
    }
    let from_layer = layer_of(from, rules)?;
    let to_layer = layer_of(to, rules)?;
    if to_layer < from_layer {
        return None;
    }
    Some(format!(
        "{from} (layer {from_layer}) imports {to} (layer {to_layer}, {kind:?}): edges go strictly down"
    ))
}

fn check_owner(from: &str, dependency: &CrateDependency, rules: &LayerRules<'_>) -> Option<String> {
    if dependency.kind == DependencyKind::Dev {
        return None;
    }
    let matches = |owner: &&DependencyOwner| match owner.dependency.strip_suffix('*') {
        Some(prefix) => dependency.name.starts_with(prefix),
        None => dependency.name == owner.dependency,
    };
    // The longest pattern decides, so that `tonic-prost*` is not read as another rule's `tonic*`.
    let owner = rules.owners.iter().filter(matches).max_by_key(|owner| owner.dependency.len())?;
    if owner.crates.contains(&from) || owner.roles && rules.roles.contains(&from) {
        return None;
    }
    Some(format!("{from} uses {}, which is owned by {:?}", dependency.name, owner.crates))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWNERS: [DependencyOwner; 3] = [
        DependencyOwner { dependency: "raft*", crates: &["low"], roles: false },
        DependencyOwner { dependency: "http", crates: &[], roles: true },
        DependencyOwner { dependency: "raft-log", crates: &["top"], roles: false },
    ];
    const EXCEPTIONS: [LayerException; 1] =
        [LayerException { from: "mid", to: "top", kind: DependencyKind::Dev, reason: "only in a test" }];

    fn package(name: &str, dependencies: &[(&str, DependencyKind)]) -> WorkspaceCrate {
        let dependencies =
            dependencies.iter().map(|(name, kind)| CrateDependency { name: (*name).into(), kind: *kind });
        WorkspaceCrate { name: name.into(), group: None, dependencies: dependencies.collect() }
    }

    /// Checks three crates low < mid, peer < top with the given edges from `from`.
    fn check_one(from: &str, edges: &[(&str, DependencyKind)], expected: &[&str]) {
        let rules = LayerRules {
            groups: &[],
            layers: &[&["low"], &["mid", "peer"], &["top"]],
            exceptions: &EXCEPTIONS,
            forbidden: &[("top", "low", "it must not know")],
            owners: &OWNERS,
            roles: &["top"],
        };
        let edges_of = |name: &str| if name == from { edges } else { &[] };
        let packages: Vec<_> =
            ["low", "mid", "peer", "top"].iter().map(|name| package(name, edges_of(name))).collect();
        let errors = check(&packages, &rules);
        assert_eq!(errors.len(), expected.len(), "{errors:?}");
        for (error, part) in errors.iter().zip(expected) {
            assert!(error.contains(part), "{part:?} in {error:?}");
        }
    }

    #[test]
    fn edges_go_strictly_down() {
        check_one("mid", &[("low", DependencyKind::Normal), ("low", DependencyKind::Dev)], &[]);
        check_one("low", &[("mid", DependencyKind::Normal)], &["low (layer 1) imports mid (layer 2"]);
        check_one("mid", &[("peer", DependencyKind::Normal)], &["mid (layer 2) imports peer (layer 2"]);
        check_one("mid", &[("peer", DependencyKind::Build)], &["imports peer (layer 2, Build)"]);
        check_one("low", &[("low", DependencyKind::Dev)], &["low (layer 1) imports low"]);
    }

    #[test]
    fn no_edge_runs_to_a_higher_group() {
        let rules = LayerRules {
            groups: &["base", "query"],
            layers: &[&["low"], &["top"]],
            exceptions: &[],
            forbidden: &[],
            owners: &[],
            roles: &[],
        };
        for (low_group, top_group, expected) in [
            ("base", "query", None),
            ("base", "base", None),
            ("query", "base", Some("base/top imports query/low: no edge runs to a higher group")),
            ("base", "misc", Some("crate top lies in an unknown group")),
        ] {
            let mut packages = [package("low", &[]), package("top", &[("low", DependencyKind::Normal)])];
            packages[0].group = Some(low_group.to_owned());
            packages[1].group = Some(top_group.to_owned());
            assert_eq!(check(&packages, &rules), expected.as_slice());
        }
    }

    #[test]
    fn a_crate_links_what_its_dependencies_link() {
        let packages = [
            package("top", &[("low", DependencyKind::Normal), ("fixtures", DependencyKind::Dev)]),
            package("low", &[("mail", DependencyKind::Normal)]),
        ];
        assert_eq!(linked(&packages, "top"), ["low", "mail"].into());
    }

    #[test]
    fn an_exception_holds_for_its_kind_only() {
        check_one("mid", &[("top", DependencyKind::Dev)], &[]);
        check_one("mid", &[("top", DependencyKind::Normal)], &["imports top"]);
        check_one("peer", &[("top", DependencyKind::Dev)], &["imports top"]);
    }

    #[test]
    fn a_forbidden_edge_is_named_with_its_reason() {
        check_one(
            "top",
            &[("low", DependencyKind::Normal), ("mid", DependencyKind::Normal)],
            &["it must not know"],
        );
    }

    #[test]
    fn heavy_dependencies_have_owners() {
        check_one(
            "low",
            &[
                ("raft", DependencyKind::Normal),
                ("raft-core", DependencyKind::Normal),
                ("other", DependencyKind::Normal),
            ],
            &[],
        );
        check_one("mid", &[("raft-core", DependencyKind::Normal)], &["mid uses raft-core"]);
        check_one("mid", &[("raft", DependencyKind::Build)], &["mid uses raft"]);
        check_one("mid", &[("raft", DependencyKind::Dev)], &[]);
        check_one("top", &[("http", DependencyKind::Normal), ("httparse", DependencyKind::Normal)], &[]);
        check_one(
            "low",
            &[("http", DependencyKind::Normal), ("raft-log", DependencyKind::Normal)],
            &["uses http", "uses raft-log"],
        );
    }

    #[test]
    fn the_table_and_the_crates_are_the_same() {
        let exceptions = [LayerException { from: "a", to: "b", kind: DependencyKind::Dev, reason: "" }];
        let rules = LayerRules {
            groups: &[],
            layers: &[&["a", "b"], &["b", "gone"]],
            exceptions: &exceptions,
            forbidden: &[],
            owners: &[],
            roles: &[],
        };
        let errors = check(&[package("a", &[]), package("b", &[]), package("new", &[])], &rules);
        assert_eq!(
            errors,
            [
                "crate b stands in several layers",
                "crate new stands in no layer",
                "the layers name gone, which is no crate",
                "the exception a -> b has no reason",
            ]
        );
    }

    #[test]
    fn reads_what_cargo_prints() {
        let metadata = serde_json::json!({"workspace_root": "/norn", "packages": [{
            "name": "a", "manifest_path": "/norn/crates/base/a/Cargo.toml", "dependencies": [
            {"name": "x", "kind": null}, {"name": "y", "kind": "dev"}, {"name": "z", "kind": "build"}]}]});
        let packages = packages(&metadata);
        assert_eq!(packages[0].group.as_deref(), Some("base"));
        let kinds: Vec<_> = packages[0].dependencies.iter().map(|d| (d.name.as_str(), d.kind)).collect();
        assert_eq!(
            kinds,
            [("x", DependencyKind::Normal), ("y", DependencyKind::Dev), ("z", DependencyKind::Build)]
        );
    }
}
