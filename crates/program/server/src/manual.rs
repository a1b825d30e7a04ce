//! The manual, which every process serves: in an outage, any one may be the last that answers.
//!
//! The binary holds each page once, as Markdown, and derives the rest when it is asked for:
//!
//! 1. `html` renders a page with the navigation, which comes from `docs/SUMMARY.md`.
//! 2. `sections` splits all pages at their headings. The browser searches these, with the script from `ui/src/manual`.
//! 3. `routes` serves both.
//!
//! All links and redirects are relative, so they work below any prefix of a proxy.

mod html;
mod markdown;
mod routes;
mod sections;

/// The table of contents, in mdBook's format. It is also the front page.
const CONTENTS: &str = "SUMMARY.md";

/// The files of the manual, each after its path below `docs/`.
#[derive(Clone, Copy, Debug)]
pub struct Manual {
    /// Pages in Markdown.
    pub pages: &'static [(&'static str, &'static str)],
    /// Images in PNG or SVG.
    pub images: &'static [(&'static str, &'static [u8])],
}

/// Whether the process that serves the manual also serves the web page. Only queriers do.
#[derive(Clone, Copy, Debug)]
pub enum WebPage {
    /// Each page of the manual links to it.
    Served,
    /// A link to it would lead to a 404.
    Absent,
}

impl Manual {
    fn find_page(self, page: &str) -> Option<&'static str> {
        self.pages.iter().find(|(path, _)| *path == page).map(|(_, markdown)| *markdown)
    }

    fn find_image(self, image: &str) -> Option<&'static [u8]> {
        self.images.iter().find(|(path, _)| *path == image).map(|(_, bytes)| *bytes)
    }
}
