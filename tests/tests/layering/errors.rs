//! Finds public functions, traits and conversions whose error is a `String`, which has neither kind nor source.
//!
//! The lint `unreachable_pub` ensures that what is `pub` is seen by other crates. Type aliases are not followed.

use syn::visit::{self, Visit};
use syn::{GenericArgument, PathArguments, Type, Visibility};

use super::sizes::is_test;

/// Returns the lines of a source file where such an error is declared.
pub(crate) fn string_errors(text: &str) -> Vec<usize> {
    let mut visitor = PublicItems::default();
    visitor.visit_file(&syn::parse_file(text).expect("a source file is Rust"));
    visitor.results.lines
}

#[derive(Default)]
struct PublicItems {
    results: StringResults,
}

#[derive(Default)]
struct StringResults {
    lines: Vec<usize>,
}

fn is_public(visibility: &Visibility, attributes: &[syn::Attribute]) -> bool {
    matches!(visibility, Visibility::Public(_)) && !is_test(attributes)
}

fn is_string(ty: &Type) -> bool {
    matches!(ty, Type::Path(ty) if ty.path.is_ident("String"))
}

impl<'ast> Visit<'ast> for PublicItems {
    fn visit_item_mod(&mut self, item: &'ast syn::ItemMod) {
        if !is_test(&item.attrs) {
            visit::visit_item_mod(self, item);
        }
    }

    fn visit_item_fn(&mut self, item: &'ast syn::ItemFn) {
        if is_public(&item.vis, &item.attrs) {
            self.results.visit_return_type(&item.sig.output);
        }
    }

    fn visit_impl_item_fn(&mut self, item: &'ast syn::ImplItemFn) {
        if is_public(&item.vis, &item.attrs) {
            self.results.visit_return_type(&item.sig.output);
        }
    }

    fn visit_item_trait(&mut self, item: &'ast syn::ItemTrait) {
        if is_public(&item.vis, &item.attrs) {
            visit::visit_item_trait(self, item);
        }
    }

    fn visit_trait_item_fn(&mut self, item: &'ast syn::TraitItemFn) {
        self.results.visit_return_type(&item.sig.output);
    }

    fn visit_impl_item_type(&mut self, item: &'ast syn::ImplItemType) {
        if (item.ident == "Err" || item.ident == "Error") && is_string(&item.ty) {
            self.results.lines.push(item.ident.span().start().line);
        }
    }
}

impl<'ast> Visit<'ast> for StringResults {
    fn visit_path_segment(&mut self, segment: &'ast syn::PathSegment) {
        if segment.ident == "Result"
            && let PathArguments::AngleBracketed(arguments) = &segment.arguments
            && let Some(GenericArgument::Type(error)) = arguments.args.get(1)
            && is_string(error)
        {
            self.lines.push(segment.ident.span().start().line);
        }
        visit::visit_path_segment(self, segment);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_public_string_errors_are_found() {
        let text = "pub fn a() -> Result<u8, String> {}
            impl A { pub async fn b() -> Option<Result<(), String>> {} }
            pub trait B { fn c() -> impl Future<Output = Result<(), String>>; }
            impl FromStr for A { type Err = String; }
            pub fn d() -> Result<String, Typed> {}
            pub fn e() -> io::Result<String> {}
            pub(crate) fn f() -> Result<u8, String> {}
            trait C { fn g() -> Result<u8, String>; }
            #[cfg(test)] mod tests { pub fn h() -> Result<u8, String> {} }";
        assert_eq!(string_errors(text), [1, 2, 3, 4]);
    }
}
