//! Bytes per series that a head takes, by part, hour by hour, while two windows of two hours pass through it.
//!
//!     cargo run --profile dist -p head -F examples --example memory [SERIES]
//!
//! Series as in `load`, scraped every 15 s. Resident memory counts this program's own lists too (8 bytes per series).

mod load;

use std::path::Path;
use std::time::Instant;

use head::{Head, HeadConfig, HeadMemory};
use load::{STEP_MS, ScrapeLoad, resident_bytes};
use model::{BlockRange, TimestampMs};

const SERIES_DEFAULT: usize = 500_000;
const HOUR_MS: i64 = 3_600_000;
const WINDOW_MS: i64 = 2 * HOUR_MS;
const GRACE_MS: i64 = HOUR_MS / 2;

fn print(head: &Head, series: usize, what: &str, began: Instant) {
    let HeadMemory { series: structs, index, chunks, spool, files } = head.memory();
    let each = |bytes: u64| bytes as f64 / series as f64;
    println!(
        "{what:<22} {:>6.0} s  structs {:>5.0}  index {:>5.0}  chunks {:>5.0}  spool {:>4.0}  files {:>5.0}  resident {:>6.0}",
        began.elapsed().as_secs_f64(),
        each(structs),
        each(index),
        each(chunks),
        each(spool),
        each(files),
        each(resident_bytes()),
    );
}

fn main() {
    let series = std::env::args().nth(1).and_then(|text| text.parse().ok()).unwrap_or(SERIES_DEFAULT);
    let config = HeadConfig {
        out_of_order_window_ms: GRACE_MS,
        future_ms_max: i64::MAX,
        series_max: u64::MAX,
        exemplars_max: 0,
    };
    let head = Head::in_directory(config, Path::new("."));
    let began = Instant::now();
    let mut load = ScrapeLoad::declare(&head, series);
    print(&head, series, "declared", began);
    for step in 0..(2 * WINDOW_MS + GRACE_MS) / STEP_MS {
        let time_ms = step * STEP_MS;
        for _ in 0..load.batches() {
            load.apply_next(&head);
        }
        if (time_ms + STEP_MS) % (HOUR_MS / 2) == 0 {
            print(&head, series, &format!("{:.1} h", (time_ms + STEP_MS) as f64 / HOUR_MS as f64), began);
        }
        if time_ms > GRACE_MS && (time_ms - GRACE_MS) % WINDOW_MS == 0 {
            let end_ms = time_ms - GRACE_MS;
            head.cut(TimestampMs(end_ms));
            let read = head.window(BlockRange::from_ms(end_ms - WINDOW_MS, end_ms)).count();
            print(&head, series, &format!("window of {read} read"), began);
            head.drop_before(TimestampMs(end_ms));
            print(&head, series, "window dropped", began);
        }
    }
}
