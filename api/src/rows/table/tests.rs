//! Tests which rows a table gives, and which lines it refuses.

use proptest::prelude::*;

use super::*;

/// Returns the wanted cells of each row, or else the number of the refused line.
fn cells(table: impl Into<Vec<u8>>, wanted: &str) -> Result<String, usize> {
    let wanted = Vec::from_iter(wanted.split_terminator('+').map(String::from));
    let list = read(RowSource::Memory(table.into()), &wanted).map_err(|error| {
        let text = error.to_string();
        text.strip_prefix("line ")
            .and_then(|it| it.split(' ').next()?.parse().ok())
            .unwrap_or(0_usize)
    })?;
    let columns = Columns::of(list.header.as_ref().unwrap());
    let row = |line: &[u8]| {
        let line = String::from_utf8_lossy(line);
        let all = Vec::from_iter(line.split('\0'));
        let cell = |name: &String| all[columns.find(name).unwrap().unwrap().1[0] as usize];
        if wanted.is_empty() {
            all.join("|")
        } else {
            Vec::from_iter(wanted.iter().map(cell)).join("|")
        }
    };
    Ok(Vec::from_iter(list.lines().map(row)).join(" / "))
}

#[test]
fn the_header_is_found_below_titles_and_comments() {
    let tops = [
        "",
        "Run 7\n\n",
        "Run 7,,\n,,\n",
        ",,Run 7,,\n",
        "Run 7; plate 2; room 5\n",
        "\"Run 7, second try\"\n",
        "\"an open quote\n",
        "# the 5\" disk\n#\n",
        "# Exported; format 1.1; encrypted: no\n",
        "# columns: sample, dose\n",
        "# sample,dose\n",
        "Sample\n",
        "run,7\ndate,2024-05-01\n",
        "[Header]\nSample,plate 2\n\n[Data]\n",
        &"## contig\n".repeat(3_000),
    ];
    for top in tops {
        for separator in [",", ";", "\t", ", "] {
            let table =
                top.to_owned() + &"sample,dose,unit\na,1,g\nb,2,g\n".replace(',', separator);
            for table in [table.replace('\n', "\r\n"), table] {
                assert_eq!(cells(&*table, "sample+dose").as_deref(), Ok("a|1 / b|2"), "{table:?}");
                assert_eq!(cells(&*table, "sample").as_deref(), Ok("a / b"), "{table:?}");
            }
        }
    }
}

#[test]
fn sheets_give_their_samples() {
    for (table, wanted, rows) in [
        ("id;dose (mg, daily, oral)\na;1,5\n", "id", "a"),
        ("id,notes; more\na,x\n", "id", "a"),
        ("Run 7\nsample\na,b\n", "sample", "a,b"),
        ("sep=|\nRun 7\nsample|a,b\nx|1\n", "sample", "x"),
        ("the name,dose\na,1\n", "the name", "a"),
        ("x\nSAMPLE,Größe\na,1\n", "sample+GRÖSSE", "a|1"),
        ("Sample,dose\nsample,1\n", "sample", "sample"),
        ("Sample,sample\na,b\n", "sample", "b"),
        ("##v4\n#CHROM\tPOS\n7\t9\n", "chrom+pos", "7|9"),
        ("##v4\n#CHROM\tPOS\n7\t9\n", "", "7|9"),
        ("# a remark\nid,n\n7,9\n", "", "7|9"),
        ("#id,name\n1,a\n2,name\n", "name", "a / name"),
        ("No.,f\n1,in/a.txt\n", "No.+f/.", "1|in/a.txt"),
        // pandas, and R in three ways
        (",sample\n0,a\n1,b\n", "sample", "a / b"),
        ("\"\",\"sample\"\n\"1\",\"a\"\n", "sample", "a"),
        ("\"sample\"\t\"c\"\n\"1\"\t\"a\"\tNA\n\"2\"\t\"b\"\t\"\"\n", "sample+c", "a|NA / b|"),
        ("\"sample\" \"c\"\n\"x\" \"a b\" 1\n", "sample+c", "a b|1"),
        ("sample\tc\n1\ta\tx\n2\tb\ty\n", "sample", "a / b"),
        ("sample\tc\n1\ta\t\n2\tb\ty\n", "sample", "a / b"),
        // blanks and lacking cells
        ("a , b\n 1\u{a0}, \" 2, 3 \" \n", "a+b", "1| 2, 3 "),
        ("s\tr1\tr2\na\t1\t2\nb\t1\n", "s+r2", "a|2 / b|"),
        ("s\tr2\na\nb\t2\n", "s+r2", "a| / b|2"),
        ("s,n,,\na,1,,\n,,,\n\nb,2,redo,\n", "s", "a / b"),
        ("s,n\n\"one\n# two\",1\n", "s", "one\n# two"),
        // comments, and rows that only resemble them or a total
        ("s,n,m\na,1,1\n# it's \"done\n\"#b\",2,2\n", "s", "a / #b"),
        ("rna,n\nm,1\nt,2\ntotal,9\n", "rna", "m / t / total"),
        ("s,n\na,1\nb,2\n\"Total\",3\n", "s", "a / b / Total"),
        ("s,n\ncontrol,none\na,1\nb,2\n", "n", "none / 1 / 2"),
    ] {
        assert_eq!(cells(table, wanted).as_deref(), Ok(rows), "{table:?}");
    }
}

#[test]
fn only_the_cells_that_tasks_get_must_be_unicode() {
    let wide = "\u{feff}s\tn\r\nå\t1\r\n".encode_utf16();
    assert_eq!(
        cells(Vec::from_iter(wide.clone().flat_map(u16::to_le_bytes)), "s").as_deref(),
        Ok("å")
    );
    assert_eq!(cells(Vec::from_iter(wide.flat_map(u16::to_be_bytes)), "s").as_deref(), Ok("å"));
    assert_eq!(cells(*b"s,\xb5l\na,5 \xb5l\n", "s").as_deref(), Ok("a"));
    assert_eq!(cells(*b"s,n\na,1\nM\xfcller,2\n", "s"), Err(3));
}

#[test]
fn a_doubtful_line_is_refused_with_its_number() {
    for (table, wanted, line) in [
        ("id\tsite\n#q2:types\tcategorical\na\tgut\n", "id", 2),
        ("a\n1\n# note\n", "a", 3),
        ("Run 7\n\na,b\n\"1\n\",2\n\n3\n", "a", 7),
        ("a,b,c\n1,2,3\nexported today\n", "a", 3),
        ("a,b\n1,2,3\n", "a", 2),
        ("s\tnote\nann\t\"\nbob\t\"\ncy\tz\n", "s", 2),
        ("sample\tc\n1\ta\t\n2\tb\t\n", "sample", 2),
        ("Run 7\na,b\n1,\"2\n3,4\n", "a", 3),
        ("a,b\n1,2\na,b\n3,4\n", "a+b", 3),
        ("a,b\nx,1.5\ny,2\nGrand Total,3.5\n", "a", 4),
        ("a,b\nx,1\ny,2\n,3\n", "b", 4),
        ("a,b\n,mg\nx,1\ny,2\n", "b", 2),
        ("Run 7\na,b\n1,2\n", "", 1),
        ("Run 7\na,b\n", "a", 0),
        ("A,a ,a\n1,2,3\n", "a", 0),
    ] {
        assert_eq!(cells(table, wanted), Err(line), "{table:?}");
    }
}

proptest! {
    #[test]
    fn quoted_cells_arrive_as_they_are(rows in prop::collection::vec(["[ab ,;#\"\n]{0,5}", "[ab \t\"]{0,5}"], 1..4)) {
        let quoted = |row: &[String; 2]| row.each_ref().map(|it| format!("\"{}\"", it.replace('"', "\"\""))).join(",") + "\n";
        let table = "x,y\n".to_owned() + &String::from_iter(rows.iter().map(quoted));
        let wanted = Vec::from_iter(rows.iter().map(|row| row.join("|"))).join(" / ");
        prop_assert_eq!(cells(table, "x+y"), Ok(wanted));
    }

    #[test]
    fn no_text_causes_a_panic(text in "(sep=.\n)?[aAb1 #,;\t\"\n\rß]{0,40}") {
        if let Ok(list) = read(RowSource::Memory(text.into()), &["a".into(), "b".into()]) {
            prop_assert!(list.count() > 0);
        }
    }
}
