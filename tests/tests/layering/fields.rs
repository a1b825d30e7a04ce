//! Finds public fields that nobody reads: a key of the configuration may be accepted, made into a field, and then be forgotten.
//!
//! Fields are told apart by name alone, so two of one name hide each other.

use std::collections::BTreeSet;

use proc_macro2::{TokenStream, TokenTree};
use syn::visit::{self, Visit};

use super::sizes::is_test;

/// Names of fields in some source files.
#[derive(Default)]
pub(crate) struct FieldNames {
    /// The public ones of public structures.
    pub(crate) declared: BTreeSet<String>,
    /// Those that production code reads.
    pub(crate) read: BTreeSet<String>,
}

impl FieldNames {
    /// Adds what one file declares and reads; what is not Rust has neither.
    pub(crate) fn add(&mut self, text: &str) {
        if let Ok(file) = syn::parse_file(text) {
            self.visit_file(&file);
        }
    }

    /// Adds what the arguments of a macro read: every name behind a dot.
    fn add_tokens(&mut self, tokens: TokenStream) {
        let mut is_behind_dot = false;
        for token in tokens {
            match &token {
                TokenTree::Ident(name) if is_behind_dot => drop(self.read.insert(name.to_string())),
                TokenTree::Group(group) => self.add_tokens(group.stream()),
                _ => {}
            }
            is_behind_dot = matches!(&token, TokenTree::Punct(punct) if punct.as_char() == '.');
        }
    }
}

impl<'ast> Visit<'ast> for FieldNames {
    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        if !is_test(&item.attrs) {
            visit::visit_item_mod(self, item);
        }
    }

    fn visit_item_struct(&mut self, item: &'ast syn::ItemStruct) {
        let is_public = |visibility: &syn::Visibility| matches!(visibility, syn::Visibility::Public(_));
        if is_public(&item.vis) {
            let fields = item.fields.iter().filter(|field| is_public(&field.vis));
            self.declared.extend(fields.filter_map(|field| Some(field.ident.as_ref()?.to_string())));
        }
    }

    fn visit_expr_field(&mut self, field: &'ast syn::ExprField) {
        if let syn::Member::Named(name) = &field.member {
            self.read.insert(name.to_string());
        }
        visit::visit_expr_field(self, field);
    }

    fn visit_macro(&mut self, called: &'ast syn::Macro) {
        self.add_tokens(called.tokens.clone());
    }

    fn visit_field_pat(&mut self, field: &'ast syn::FieldPat) {
        if let syn::Member::Named(name) = &field.member {
            self.read.insert(name.to_string());
        }
        visit::visit_field_pat(self, field);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_declared_and_read() {
        let mut fields = FieldNames::default();
        fields.add("pub struct A { pub a: u8, b: u8 } struct B { pub c: u8 } #[cfg(test)] mod tests { fn f(x: A) { x.g } }");
        fields.add("fn f(x: A) -> u8 { let C { d, e: _ } = x.y; x.a.z(); g!(\"{}\", [x.h]) }");
        assert_eq!(fields.declared, BTreeSet::from(["a".to_owned()]));
        let read: Vec<&str> = fields.read.iter().map(String::as_str).collect();
        assert_eq!(read, ["a", "d", "e", "h", "y"]);
    }
}
