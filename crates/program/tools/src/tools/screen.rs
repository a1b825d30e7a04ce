//! A view in the terminal that is drawn again in place: over the last one, cut to the window, and without flicker.
//!
//! States have the marks of the web page: ● healthy, ▲ changing, ◆ needs attention.

use std::io::{self, Write};
use std::time::Duration;

use server::signals::StopSignals;

const HIDE_CURSOR: &str = "\x1b[?25l";
const SHOW_CURSOR: &str = "\x1b[?25h";
const HOME: &str = "\x1b[H";
const CLEAR: &str = "\x1b[2J";
const CLEAR_LINE: &str = "\x1b[K";
const CLEAR_BELOW: &str = "\x1b[J";
const PLAIN: &str = "\x1b[0m";
/// The window size if the real one is unknown.
const SIZE_USUAL: (usize, usize) = (80, 24);
/// The marks with their colours.
const MARKS: [(char, &str); 3] = [('●', "\x1b[32m"), ('▲', "\x1b[33m"), ('◆', "\x1b[31m")];

/// A terminal view that is redrawn in place.
pub(crate) struct TerminalScreen {
    signals: StopSignals,
}

impl TerminalScreen {
    /// Clears the window and hides the cursor.
    pub(crate) fn open(out: &mut dyn Write) -> io::Result<Self> {
        let signals = StopSignals::listen()?;
        write!(out, "{HIDE_CURSOR}{CLEAR}")?;
        Ok(Self { signals })
    }

    /// Draws a text over the last one.
    pub(crate) fn draw(&self, out: &mut dyn Write, text: &str) -> io::Result<()> {
        out.write_all(frame(text, size()).as_bytes())?;
        out.flush()
    }

    /// Waits for the next drawing; `false` when the user quits.
    pub(crate) async fn pause(&mut self, interval: Duration) -> bool {
        tokio::select! {
            () = tokio::time::sleep(interval) => true,
            _ = self.signals.next() => false,
        }
    }

    /// Gives the cursor back, below the last drawing.
    pub(crate) fn close(self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{SHOW_CURSOR}")?;
        out.flush()
    }
}

/// Returns the columns and rows of the window.
pub(crate) fn size() -> (usize, usize) {
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok();
    let size = size.map(|size| (usize::from(size.ws_col), usize::from(size.ws_row)));
    size.filter(|(columns, rows)| *columns > 0 && *rows > 0).unwrap_or(SIZE_USUAL)
}

/// Returns the output that draws a text from the upper left corner.
fn frame(text: &str, (columns, rows): (usize, usize)) -> String {
    let lines: Vec<&str> = text.trim_end().lines().collect();
    // The last row stays free for the cursor.
    let displayed = lines.len().min(rows.saturating_sub(1));
    let mut frame = HOME.to_owned();
    for (at, line) in lines.iter().take(displayed).enumerate() {
        if at + 1 == displayed && lines.len() > displayed {
            let hidden = lines.len() - displayed + 1;
            frame.push_str(&cut(&format!("{hidden} more lines: the window is too small"), columns));
        } else {
            frame.push_str(&coloured(&cut(line, columns)));
        }
        frame.push_str(CLEAR_LINE);
        frame.push_str("\r\n");
    }
    frame.push_str(CLEAR_BELOW);
    frame
}

/// Returns as much of a line as fits; colours take no room.
fn cut(line: &str, columns: usize) -> String {
    let mut displayed = String::new();
    let mut width = 0;
    let mut in_colour = false;
    for c in line.chars() {
        in_colour |= c == '\x1b';
        if !in_colour {
            width += 1;
            if width > columns {
                displayed.push_str(PLAIN);
                break;
            }
        }
        displayed.push(c);
        in_colour &= c != 'm';
    }
    displayed
}

fn coloured(line: &str) -> String {
    MARKS
        .iter()
        .fold(line.to_owned(), |line, (mark, colour)| line.replace(*mark, &format!("{colour}{mark}{PLAIN}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drawing_fits_the_window() {
        let text = "one\n\x1b[34mtwo\x1b[0m and more\nthree ● live\nfour\n";
        let drawn = frame(text, (12, 9)).replace(CLEAR_LINE, "").replace("\r\n", "|");
        assert_eq!(
            drawn,
            format!("{HOME}one|\x1b[34mtwo\x1b[0m and more|three \x1b[32m●\x1b[0m live|four|{CLEAR_BELOW}")
        );
        let narrow = frame(text, (5, 4));
        assert!(narrow.contains("\x1b[34mtwo\x1b[0m a\x1b[0m"), "{narrow:?}");
        assert!(narrow.contains("2 mor"), "{narrow:?}");
        assert!(!narrow.contains("three"), "{narrow:?}");
    }
}
