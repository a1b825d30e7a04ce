//! Tells the expected XML document from another one, such as a proxy's page. Serde ignores the name of the root element.

use quick_xml::Reader;
use quick_xml::events::Event;

/// Returns whether the root element of a document has this name.
pub(crate) fn has_root(document: &[u8], name: &str) -> bool {
    let text = String::from_utf8_lossy(document);
    let mut reader = Reader::from_str(&text);
    loop {
        match reader.read_event() {
            Ok(Event::Start(root) | Event::Empty(root)) => {
                return root.local_name().into_inner() == name;
            }
            Ok(Event::Eof) | Err(_) => return false,
            Ok(_) => {}
        }
    }
}
