//! Compares the quick reader of a scraped page with the careful one.

use proptest::prelude::*;

use super::*;

/// Prints what a reader makes of a text; a careful one reads all lines token by token.
fn read(dialect: TextDialect, text: &str, careful: bool) -> Vec<String> {
    let mut reader = TextReader::new(dialect, text.as_bytes());
    reader.utf8 &= !careful;
    let mut lines = Vec::new();
    loop {
        let entry = reader.next_entry();
        let labels = reader.labels().build();
        let series = String::from_utf8_lossy(reader.series()).into_owned();
        lines.push(match &entry {
            Ok(Some(ExpositionEntry::Sample(sample))) => {
                format!("{sample:?} {labels} {series} {:?}", reader.exemplar())
            }
            entry => format!("{entry:?}"),
        });
        if !matches!(entry, Ok(Some(_))) {
            return lines;
        }
    }
}

fn line() -> impl Strategy<Value = String> {
    let label = prop_oneof![
        9 => "[a-c_]{1,2}=\"([a-z é]|\\\\[n\"\\\\x]){0,4}\"",
        1 => "[a-c]{0,1}=?\"?[\\\\\n\"]?\"?",
    ];
    let labels = prop::collection::vec(label, 0..4).prop_map(|labels| format!("{{{}}}", labels.join(",")));
    let braces = prop_oneof![3 => Just(String::new()), 6 => labels, 1 => Just("{a=\"b\",}".to_owned())];
    let value = prop_oneof![
        6 => "-?[0-9]{1,20}(\\.[0-9]{0,3})?(e[+-]?[0-9]{1,3})?",
        2 => "[+-]?(NaN|nan|Inf|inf|infinity)",
        1 => "[0-9 xp_.e+{-]{0,4}",
    ];
    let time = prop_oneof![6 => Just(String::new()), 3 => " -?[0-9]{1,19}", 1 => " [0-9. #{}x]{0,4}"];
    let sample = ("[a-z:_][a-z0-9:_]{0,3}", braces, "[ \t]{0,2}| ", value, time, "[ \t]{0,1}|");
    prop_oneof![
        9 => sample.prop_map(|(name, braces, blank, value, time, end)| format!("{name}{braces}{blank}{value}{time}{end}")),
        1 => "# (TYPE|HELP|UNIT|HEL) {1,2}[a-c_]{0,3}[ \\t]{0,2}(histogram|c|[a-z\\\\\"]{0,3})",
        1 => ".{0,8}",
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    fn quick_and_careful_readers_agree(lines in prop::collection::vec(line(), 0..5), end in "\n|\n# EOF\n|") {
        let text = lines.join("\n") + &end;
        for dialect in [TextDialect::Classic, TextDialect::OpenMetrics] {
            prop_assert_eq!(read(dialect, &text, false), read(dialect, &text, true));
        }
    }
}
