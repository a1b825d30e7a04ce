//! Checks the top-level modules of one crate against layers: each may import only modules of lower layers. Pure.
//!
//! An import is any path that begins with `crate`, `super` or `self`: in a `use`, in code, or in the arguments of a macro. A name that
//! `lib.rs` exports counts for the module that it comes from. Tests and comments may name anything.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};
use syn::{Ident, Item, UseTree};

use super::sizes::{is_test, is_test_file};

/// The top-level modules of a crate, lowest layer first.
pub(crate) type ModuleLayers<'a> = &'a [&'a [&'a str]];

/// The texts of a crate's source files, by their paths from its manifest, such as `src/a/b.rs`.
pub(crate) type CrateSources = BTreeMap<String, String>;

const ROOT_FILE: &str = "src/lib.rs";

/// Returns each import that does not go down, and each module that only the crate or only the layers have.
pub(crate) fn check(sources: &CrateSources, layers: ModuleLayers<'_>) -> Vec<String> {
    let root = CrateRoot::parse(&sources[ROOT_FILE]);
    let mut errors = compare_modules(&root.modules, layers);
    let find_layer = |module: &str| layers.iter().position(|layer| layer.contains(&module));
    for (file, text) in sources.iter().filter(|(file, _)| *file != ROOT_FILE && !is_test_file(file)) {
        let mut finder = ImportFinder { module: to_module_path(file), imports: BTreeSet::new() };
        let importer = finder.module[0].clone();
        finder.visit_file(&syn::parse_file(text).expect("a source file is Rust"));
        for (line, name) in &finder.imports {
            match root.find_module(name) {
                None => errors.push(format!("{file}:{line}: crate::{name} belongs to no single module")),
                Some(imported) if *imported != importer && find_layer(imported) >= find_layer(&importer) => {
                    errors
                        .push(format!("{file}:{line}: {importer} imports {imported}, which is not below it"));
                }
                Some(_) => {}
            }
        }
    }
    errors
}

fn compare_modules(declared: &BTreeSet<String>, layers: ModuleLayers<'_>) -> Vec<String> {
    let listed: BTreeSet<String> = layers.concat().into_iter().map(str::to_owned).collect();
    let unlisted = declared.difference(&listed).map(|module| format!("{ROOT_FILE}: {module} is in no layer"));
    let stale = listed.difference(declared).map(|module| format!("{ROOT_FILE}: has no module {module}"));
    unlisted.chain(stale).collect()
}

fn to_module_path(file: &str) -> Vec<String> {
    let names = file.trim_end_matches(".rs").split('/').skip(1);
    names.filter(|name| *name != "mod").map(str::to_owned).collect()
}

/// The names that may follow `crate::`.
#[derive(Default)]
struct CrateRoot {
    modules: BTreeSet<String>,
    /// Each name that a `use` brings in, with the module that it comes from.
    exports: BTreeMap<String, String>,
}

impl CrateRoot {
    fn parse(text: &str) -> Self {
        let mut root = Self::default();
        for item in syn::parse_file(text).expect("a source file is Rust").items {
            match item {
                Item::Mod(item) if !is_test(&item.attrs) => drop(root.modules.insert(item.ident.to_string())),
                Item::Use(item) => {
                    for UsedPath { segments, name } in flatten(&item.tree) {
                        let module =
                            segments.iter().find(|segment| *segment != "crate" && *segment != "self");
                        root.exports.extend(name.zip(module.map(Ident::to_string)));
                    }
                }
                _ => {}
            }
        }
        root
    }

    fn find_module(&self, name: &str) -> Option<&String> {
        self.modules.get(name).or_else(|| self.exports.get(name))
    }
}

/// One leaf of a `use`.
struct UsedPath {
    segments: Vec<Ident>,
    /// What it is called afterwards; `None` for `*`.
    name: Option<String>,
}

fn flatten(tree: &UseTree) -> Vec<UsedPath> {
    let leaf =
        |last: &Ident, name: &Ident| UsedPath { segments: vec![last.clone()], name: Some(name.to_string()) };
    match tree {
        UseTree::Name(used) => vec![leaf(&used.ident, &used.ident)],
        UseTree::Rename(used) => vec![leaf(&used.ident, &used.rename)],
        UseTree::Glob(_) => vec![UsedPath { segments: Vec::new(), name: None }],
        UseTree::Group(group) => group.items.iter().flat_map(flatten).collect(),
        UseTree::Path(path) => {
            let mut paths = flatten(&path.tree);
            for used in &mut paths {
                used.segments.insert(0, path.ident.clone());
            }
            paths
        }
    }
}

/// Collects what one file names at the root of its crate.
struct ImportFinder {
    /// The path of the module that is being visited.
    module: Vec<String>,
    /// Each name with its line.
    imports: BTreeSet<(usize, String)>,
}

impl ImportFinder {
    /// Notes the first name of a path within the crate. `last` follows the segments, as the `*` of a `use` does.
    fn add_path(&mut self, segments: &[Ident], last: Option<&str>) {
        let Some(first) = segments.first() else { return };
        if first != "crate" && first != "super" && first != "self" {
            return;
        }
        let mut absolute = self.module.clone();
        for segment in segments.iter().map(Ident::to_string).chain(last.map(str::to_owned)) {
            match segment.as_str() {
                "crate" => absolute.clear(),
                "super" => drop(absolute.pop()),
                "self" => {}
                _ => absolute.push(segment),
            }
        }
        self.imports.extend(absolute.into_iter().next().map(|name| (first.span().start().line, name)));
    }

    /// Adds the paths in the arguments of a macro, which need not be Rust: names with colons between them.
    fn add_tokens(&mut self, tokens: TokenStream) {
        let mut segments = Vec::new();
        let mut colons = 0;
        for token in tokens {
            if matches!(&token, TokenTree::Punct(punct) if punct.as_char() == ':') {
                colons += 1;
                continue;
            }
            if std::mem::take(&mut colons) != 2 {
                self.add_path(&std::mem::take(&mut segments), None);
            }
            match token {
                TokenTree::Ident(name) => segments.push(name),
                TokenTree::Group(group) => self.add_tokens(group.stream()),
                TokenTree::Punct(_) | TokenTree::Literal(_) => {}
            }
        }
        self.add_path(&segments, None);
    }
}

impl<'ast> Visit<'ast> for ImportFinder {
    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        if !is_test(&item.attrs) {
            self.module.push(item.ident.to_string());
            visit::visit_item_mod(self, item);
            self.module.pop();
        }
    }

    fn visit_item_use(&mut self, item: &'ast syn::ItemUse) {
        if !is_test(&item.attrs) {
            for used in flatten(&item.tree) {
                self.add_path(&used.segments, used.name.is_none().then_some("*"));
            }
        }
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let segments: Vec<Ident> = path.segments.iter().map(|segment| segment.ident.clone()).collect();
        self.add_path(&segments, None);
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, called: &'ast syn::Macro) {
        self.add_tokens(called.tokens.clone());
        visit::visit_macro(self, called);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: &str = "mod low; mod middle; mod beside; mod high; #[cfg(test)] mod tests;
        pub use crate::low::Low; pub use high::{deep::Inner as Renamed, High}; struct Own;";
    const LAYERS: ModuleLayers<'_> = &[&["low"], &["middle", "beside"], &["high"]];

    fn check_file(file: &str, text: &str, layers: ModuleLayers<'_>) -> Vec<String> {
        let sources =
            [(ROOT_FILE, ROOT), (file, text)].map(|(file, text)| (file.to_owned(), text.to_owned()));
        check(&sources.into(), layers)
    }

    #[test]
    fn an_import_that_does_not_go_down_is_found_in_every_form() {
        for (file, text, imported) in [
            ("src/middle.rs", "use crate::high::A;", "high"),
            ("src/middle.rs", "use crate::beside;", "beside"),
            ("src/middle.rs", "use crate::{low::A, high::{self, B}};", "high"),
            ("src/middle.rs", "use crate::High;", "high"),
            ("src/middle.rs", "use crate::Renamed as A;", "high"),
            ("src/middle.rs", "use super::high::*;", "high"),
            ("src/middle/mod.rs", "use super::high::A;", "high"),
            ("src/middle/part.rs", "use super::super::high::A;", "high"),
            ("src/middle.rs", "mod inner { use super::super::high::A; }", "high"),
            ("src/middle.rs", "fn f() { crate::high::g(); }", "high"),
            ("src/middle.rs", "struct A(Vec<crate::High>);", "high"),
            ("src/middle.rs", "fn f() { g!(a, [B { c: crate::high::h() }]); }", "high"),
            ("src/middle.rs", "fn f() { crate::high::g!(); }", "high"),
        ] {
            let expected = format!("{file}:2: middle imports {imported}, which is not below it");
            assert_eq!(check_file(file, &format!("//! A file.\n{text}"), LAYERS), [expected], "{text}");
        }
    }

    #[test]
    fn lower_modules_own_parts_and_tests_are_allowed() {
        for (file, text) in [
            ("src/middle.rs", "use crate::{Low, low::A, middle::B}; use self::high::C; use other::high::D;"),
            ("src/middle.rs", "pub(crate) fn f() { g!(self.high, \"crate::high\"); } // crate::high"),
            ("src/middle/part.rs", "use super::high::A; use super::*;"),
            ("src/middle.rs", "mod inner { use super::high::A; } pub(super) struct B;"),
            ("src/middle.rs", "#[cfg(test)] use crate::High; #[cfg(test)] mod tests { use crate::high::A; }"),
            ("src/middle/tests.rs", "use crate::high::A;"),
        ] {
            assert_eq!(check_file(file, text, LAYERS), [""; 0], "{text}");
        }
    }

    #[test]
    fn nothing_escapes_the_layers() {
        for (text, name) in [("use super::*;", "*"), ("use crate::Own;", "Own")] {
            let expected = format!("src/low.rs:1: crate::{name} belongs to no single module");
            assert_eq!(check_file("src/low.rs", text, LAYERS), [expected]);
        }
        assert_eq!(
            check_file("src/low.rs", "", &[&["low", "gone"], &["middle", "high"]]),
            ["src/lib.rs: beside is in no layer", "src/lib.rs: has no module gone"]
        );
    }
}
