//! Series as lines of braille dots, with axes and a legend.

use std::fmt::Write as _;
use std::io::IsTerminal as _;

use model::TimestampMs;

use super::response::ResultSeries;
use crate::tools::screen;

/// Terminal colours that are legible on light and dark backgrounds, in the order of the web page.
const COLOURS: [u8; 12] = [34, 33, 32, 35, 36, 31, 94, 93, 92, 95, 96, 91];
/// Dots of one character.
const DOTS_WIDE: usize = 2;
const DOTS_HIGH: usize = 4;
/// The bits of a braille character's dots, by column and row.
const BITS: [[u32; DOTS_HIGH]; DOTS_WIDE] = [[0x01, 0x02, 0x04, 0x40], [0x08, 0x10, 0x20, 0x80]];
const BLANK: u32 = 0x2800;
/// The width of the axis labels.
const AXIS_WIDTH: usize = 10;
const HEIGHT_MAX: usize = 20;

/// A series with its drawable points.
type PlottedSeries<'a> = (&'a ResultSeries, Vec<(TimestampMs, f64)>);

/// The size of the plot, and its time range.
#[derive(Clone, Debug)]
pub(super) struct PlotFrame {
    /// In characters, without the axes.
    pub(super) width: usize,
    pub(super) height: usize,
    pub(super) is_coloured: bool,
    pub(super) start_ms: TimestampMs,
    pub(super) end_ms: TimestampMs,
    pub(super) step_ms: i64,
    /// How many series are drawn, the largest first.
    pub(super) lines: usize,
}

impl PlotFrame {
    /// Fits a frame into the terminal, with its axes and names.
    pub(super) fn for_terminal(
        start_ms: TimestampMs,
        end_ms: TimestampMs,
        step_ms: i64,
        lines: usize,
    ) -> Self {
        let (columns, rows) = screen::size();
        Self {
            width: columns.saturating_sub(AXIS_WIDTH + 2).max(20),
            height: rows.saturating_sub(lines + 5).clamp(6, HEIGHT_MAX),
            is_coloured: std::io::stdout().is_terminal(),
            start_ms,
            end_ms,
            step_ms,
            lines,
        }
    }

    fn colour(&self, series: usize, text: &str) -> String {
        if self.is_coloured { format!("\x1b[{}m{text}\x1b[0m", COLOURS[series]) } else { text.to_owned() }
    }
}

/// The characters, and the series whose colour each has.
struct PlotCanvas<'a> {
    frame: &'a PlotFrame,
    cells: Vec<(u32, usize)>,
    /// The smallest and the largest value.
    range: (f64, f64),
}

impl PlotCanvas<'_> {
    /// Returns the position of a sample, in dots from the upper left.
    fn position(&self, time_ms: TimestampMs, value: f64) -> (i64, i64) {
        let PlotFrame { width, height, start_ms, end_ms, .. } = self.frame;
        let (low, high) = self.range;
        let across = (time_ms - *start_ms) as f64 / (*end_ms - *start_ms).max(1) as f64;
        let up = (value - low) / (high - low);
        let wide = width * DOTS_WIDE - 1;
        let tall = height * DOTS_HIGH - 1;
        ((across * wide as f64).round() as i64, ((1.0 - up) * tall as f64).round() as i64)
    }

    fn dot(&mut self, (x, y): (i64, i64), series: usize) {
        let Ok(x) = usize::try_from(x) else { return };
        let Ok(y) = usize::try_from(y) else { return };
        let at = y / DOTS_HIGH * self.frame.width + x / DOTS_WIDE;
        if let Some(cell) = self.cells.get_mut(at).filter(|_| x < self.frame.width * DOTS_WIDE) {
            *cell = (cell.0 | BITS[x % DOTS_WIDE][y % DOTS_HIGH], series);
        }
    }

    fn line(&mut self, from: (i64, i64), to: (i64, i64), series: usize) {
        let wide = to.0 - from.0;
        let tall = to.1 - from.1;
        let steps = wide.abs().max(tall.abs()).max(1);
        for step in 0..=steps {
            let part = |length: i64| (length as f64 * step as f64 / steps as f64).round() as i64;
            self.dot((from.0 + part(wide), from.1 + part(tall)), series);
        }
    }
}

/// Returns the samples that can be drawn.
fn points(series: &ResultSeries) -> Vec<(TimestampMs, f64)> {
    let parsed = series.samples.iter().filter_map(|(time_ms, value)| Some((*time_ms, value.parse().ok()?)));
    parsed.filter(|(_, value): &(TimestampMs, f64)| value.is_finite()).collect()
}

/// Draws the largest series over each other. Steps without a sample are gaps.
pub(super) fn draw(series: &[ResultSeries], frame: &PlotFrame) -> String {
    let mut lines: Vec<PlottedSeries<'_>> = series.iter().map(|series| (series, points(series))).collect();
    let peak =
        |(_, points): &PlottedSeries<'_>| points.iter().map(|(_, value)| value.abs()).fold(0.0, f64::max);
    lines.sort_by(|a, b| peak(b).total_cmp(&peak(a)));
    lines.truncate(frame.lines.min(COLOURS.len()));
    let drawn: Vec<&Vec<(TimestampMs, f64)>> = lines.iter().map(|(_, points)| points).collect();
    let values = || drawn.iter().copied().flatten().map(|(_, value)| *value);
    let low = values().fold(f64::INFINITY, f64::min);
    let high = values().fold(f64::NEG_INFINITY, f64::max);
    if low > high {
        return "nothing to draw\n".to_owned();
    }
    // A constant is drawn in the middle.
    let room = if low == high { low.abs().max(1.0) / 2.0 } else { 0.0 };
    let cells = vec![(BLANK, 0); frame.width * frame.height];
    let mut canvas = PlotCanvas { frame, cells, range: (low - room, high + room) };
    for (index, points) in drawn.iter().enumerate() {
        let mut before: Option<(TimestampMs, f64)> = None;
        for (time_ms, value) in *points {
            let to = canvas.position(*time_ms, *value);
            let near = before.filter(|(then_ms, _)| *time_ms - *then_ms <= frame.step_ms + frame.step_ms / 2);
            let from = near.map_or(to, |(then_ms, value)| canvas.position(then_ms, value));
            canvas.line(from, to, index);
            before = Some((*time_ms, *value));
        }
    }
    let mut out = String::new();
    rows(&canvas, &mut out);
    legend(&lines, series.len() - lines.len(), frame, &mut out);
    out
}

fn rows(canvas: &PlotCanvas, out: &mut String) {
    let PlotFrame { width, height, start_ms, end_ms, .. } = canvas.frame;
    let (low, high) = canvas.range;
    for (row, cells) in canvas.cells.chunks(*width).enumerate() {
        let value = high - (high - low) * row as f64 / (height - 1) as f64;
        let label = if row % 4 == 0 || row + 1 == *height { short(value) } else { String::new() };
        let text: String = cells
            .iter()
            .map(|(dots, series)| {
                let dots = char::from_u32(*dots).expect("braille is a block of its own");
                if dots as u32 == BLANK {
                    " ".to_owned()
                } else {
                    canvas.frame.colour(*series, &dots.to_string())
                }
            })
            .collect();
        let _ = writeln!(out, "{label:>AXIS_WIDTH$} \u{2502}{}", text.trim_end());
    }
    let start = clock(*start_ms);
    let end = clock(*end_ms);
    let _ = writeln!(out, "{:>AXIS_WIDTH$} \u{2514}{}", "", "\u{2500}".repeat(*width));
    let gap = width.saturating_sub(start.len() + end.len());
    let _ = writeln!(out, "{:>AXIS_WIDTH$}  {start}{}{end}", "", " ".repeat(gap));
}

fn legend(lines: &[PlottedSeries<'_>], left_out: usize, frame: &PlotFrame, out: &mut String) {
    for (index, (series, points)) in lines.iter().enumerate() {
        let last = points.last().map_or_else(|| "-".to_owned(), |(_, value)| short(*value));
        let _ = writeln!(out, "{} {last:>9}  {}", frame.colour(index, "\u{2501}\u{2501}"), series.labels);
    }
    if left_out > 0 {
        let _ = writeln!(
            out,
            "{left_out} smaller series are left out: --lines draws more, --output=table lists all"
        );
    }
}

/// Writes a number with four significant digits.
fn short(value: f64) -> String {
    let size = value.abs();
    if size != 0.0 && !(1e-3..1e7).contains(&size) {
        return format!("{value:.3e}");
    }
    let before = if size < 1.0 { 0 } else { size.log10() as usize };
    let text = format!("{value:.*}", 4usize.saturating_sub(before + 1));
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.').to_owned() } else { text }
}

fn clock(time_ms: TimestampMs) -> String {
    let time = jiff::Timestamp::from_millisecond(time_ms.0);
    time.map_or_else(|_| String::new(), |time| time.strftime("%Y-%m-%d %H:%M:%S UTC").to_string())
}

#[cfg(test)]
mod tests {
    use model::LabelSet;

    use super::*;

    fn series(values: &[f64]) -> ResultSeries {
        let sample = |(at, value): (usize, &f64)| (TimestampMs(at as i64 * 1000), value.to_string());
        ResultSeries {
            labels: LabelSet::from_pairs([("__name__", "up")]),
            samples: values.iter().enumerate().map(sample).filter(|(_, value)| value != "NaN").collect(),
        }
    }

    fn frame() -> PlotFrame {
        PlotFrame {
            width: 4,
            height: 2,
            is_coloured: false,
            start_ms: TimestampMs(0),
            end_ms: TimestampMs(7000),
            step_ms: 1000,
            lines: 2,
        }
    }

    #[test]
    fn a_rising_line_rises_and_gaps_stay_open() {
        let text = draw(&[series(&[0.0, 1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 7.0])], &frame());
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "         7 \u{2502}  \u{2860}\u{280a}");
        assert_eq!(lines[1], "         0 \u{2502}\u{2860}\u{280a}");
        assert_eq!(lines[4], "\u{2501}\u{2501}         7  up");
        let none = f64::NAN;
        let text = draw(&[series(&[1.0, none, none, none, none, none, none, 1.0])], &frame());
        let second = text.lines().nth(1).expect("two rows");
        assert_eq!(second, "       0.5 \u{2502}\u{2801}  \u{2808}", "a constant lies in the middle");
        assert_eq!(draw(&[series(&[none])], &frame()), "nothing to draw\n");
    }

    #[test]
    fn the_largest_series_are_drawn() {
        let named = |name: &str, value: f64| ResultSeries {
            labels: LabelSet::from_pairs([("__name__", name)]),
            ..series(&[value, 0.0])
        };
        let text = draw(&[named("idle", 0.1), named("system", 5.0), named("user", -7.0)], &frame());
        let legend: Vec<&str> = text.lines().skip(4).collect();
        assert!(legend[0].ends_with("user") && legend[1].ends_with("system"), "{text}");
        assert!(legend[2].starts_with("1 smaller series are left out"), "{text}");
    }

    #[test]
    fn numbers_are_short() {
        for (value, text) in [
            (0.0, "0"),
            (0.25, "0.25"),
            (1234.5, "1234"),
            (-12.345, "-12.35"),
            (2e9, "2.000e9"),
            (1e-9, "1.000e-9"),
        ] {
            assert_eq!(short(value), text);
        }
    }
}
