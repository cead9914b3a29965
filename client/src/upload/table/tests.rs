//! Tests which tasks and notes a table gives.

use proptest::prelude::*;

use super::rows::Rows;
use super::*;

/// Returns the command of each task, and the notes; or the error.
fn tasks(table: &str, command: &str) -> Result<(Vec<String>, String), String> {
    let from = LinesFrom::Memory(table.into());
    let Table { columns, list, .. } =
        read(from, &[command.as_bytes()], false).map_err(|it| it.to_string())?;
    let LinesFrom::Memory(text) = list.from else { unreachable!("a table is converted") };
    let fill = |line: &str| {
        let fields: Vec<&str> = line.split('\0').collect();
        columns.iter().fold(command.replace("{line}", &fields.join("|")), |command, (at, name)| {
            command.replace(&format!("{{{name}}}"), fields[*at as usize])
        })
    };
    Ok((String::from_utf8(text).unwrap().lines().map(fill).collect(), list.notes.join("\n")))
}

/// Checks the tasks, and that a note has these words. An empty `note` demands that there is none.
#[track_caller]
fn check(table: &str, command: &str, wanted: &[&str], note: &str) {
    let (found, notes) = tasks(table, command).unwrap_or_else(|it| panic!("{table:?}: {it}"));
    assert_eq!(found, wanted, "{table:?}");
    assert!(notes.contains(note) && notes.is_empty() == note.is_empty(), "{table:?}: {notes}");
}

#[test]
fn the_header_is_found_below_titles_and_comments() {
    let tops = [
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
        "line\n",
        &"## contig\n".repeat(3_000),
    ];
    for top in tops {
        let note = format!("line {} of the table has the command's", top.lines().count() + 1);
        for separator in [",", ";", "\t", ", "] {
            let table =
                top.to_owned() + &"sample,dose,unit\na,1,g\nb,2,g\n".replace(',', separator);
            check(&table, "{sample}={dose}", &["a=1", "b=2"], &note);
            check(&table.replace('\n', "\r\n"), "{sample}={dose}", &["a=1", "b=2"], &note);
        }
    }
    check("# columns: sample, dose\nsample,dose\na,1\n", "{dose}", &["1"], "line 2");
    check("Run 7\nsample\na,b\n", "{sample}", &["a,b"], "line 2");
    check("sep=;\nRun 7\nsample;a,b,c\nx;1\n", "{sample}", &["x"], "line 3");
    check("Sample\n\nsample,dose\na,1\n", "{sample}", &["a"], "line 3");
    check("Run 7\nthe name,dose\na,1\n", "{the name} {line}", &["a a|1"], "line 2");
    check("Run 7\nsample,dose\na,1\n", "{sample} {x}", &["a {x}"], "{x} stays");
    check("Run 7\nsample,dose\na,1\n", "awk {print} {sample}", &["awk {print} a"], "line 2");
    assert!(tasks("Run 7\nsample,dose\n", "{sample}").unwrap_err().contains("no task"));
}

#[test]
fn a_name_matches_in_any_letter_case_and_behind_a_comment_mark() {
    check("Sample,dose\na,1\n", "{sample}={dose}", &["a=1"], r#"{sample} is the column "Sample""#);
    check("x\nSAMPLE,Größe\na,1\n", "{sample}={GRÖSSE}", &["a=1"], "line 2");
    check("Sample,dose\nsample,1\n", "{sample}", &["sample"], "is the column");
    check("##v4\n#CHROM\tPOS\n7\t9\n", "{chrom}:{pos}", &["7:9"], "line 2");
    check("# id,name\n1,a\n", "{id}", &["1"], "is the column");
    check("Sample,sample\na,b\n", "{sample}", &["b"], "");
    assert!(tasks("Sample,SAMPLE\na,b\n", "{sample}").unwrap_err().contains("two columns"));
}

#[test]
fn the_first_row_stays_the_header_of_a_job_that_is_right_with_it() {
    check(
        "file,action\na,print\nb,c\n",
        "awk {print} {line}",
        &["awk {print} a|print", "awk {print} b|c"],
        "",
    );
    check("file,kind\na,x\nb,y\n", "f'{x}' {line}", &["f'{x}' a|x", "f'{x}' b|y"], "{x} stays");
    check("id,kind\n1,x\n2,y\n", "{id} {x}", &["1 {x}", "2 {x}"], "{x} stays");
    check("Name\na\n", "f'{name}' {Name}", &["f'{name}' a"], "{name} stays");
    check("id,n\n1,2\n3,4\n", "a{2} ${ID}", &["a{2} ${ID}"; 2], "");
    check("#id,name\n1,a\n2,name\n", "{name}", &["a", "name"], "repeats the header");
    check("#,name\n1,a\n", "{#} {name}", &["1 a"], "");
    check("\"the\nid\",dose\na,1\n", "{dose}", &["1"], "");
    check("colour,n\n#f00,1\n#0f0,2\n", "{colour}", &["#f00", "#0f0"], "");
    check("a,b\n1, 2\n", "[{b}]", &["[ 2]"], "has a blank");
}

#[test]
fn blanks_around_the_separators_of_the_header_separate_the_fields_too() {
    let command = "[{a}][{b}][{c}]";
    check("a, b, c\n1, 2, 3\n4,5,6\n", command, &["[1][2][3]", "[4][5][6]"], "");
    check("a; \"b\"; c\n1; \"2; 3\"; x y\n", command, &["[1][2; 3][x y]"], "");
    check("a   , b  , c\n111 , 22 ,   3\n", command, &["[111][22][3]"], "");
    check("a , b , c\n\"1 \" , \" 2\" , \n", command, &["[1 ][ 2][]"], "has a blank");
    check("a,b, c\n1, 2, 3\n", command, &["[1][ 2][3]"], "has a blank");
}

#[test]
fn a_doubtful_row_is_a_task_with_a_note() {
    for (label, note) in [
        ("Total", "line 4 of the table looks like a total"),
        ("Grand Total", "a total"),
        ("SUM:", "a total"),
        ("total (2 samples)", "a total"),
        ("", "a total"),
        ("#c", "line 4 of the table looks like a comment"),
        ("sample", "line 4 of the table repeats the header"),
        ("total_rna", ""),
        ("summer", ""),
    ] {
        check(&format!("sample,dose\na,1\nb,2\n{label},3\n"), "{sample}", &["a", "b", label], note);
    }
    check(
        "sample,dose\n,mg\na,1\nb,2\n",
        "{dose}",
        &["mg", "1", "2"],
        "line 2 of the table looks like units",
    );
    check("id,dose\n1,NA\n2,1\n3,2\n", "{dose}", &["NA", "1", "2"], "");
    check("sample,dose\n,1\nb,2\n,3\n", "{dose}", &["1", "2", "3"], "");
    check("Run 7\nsample,dose\na,1\n", "{line}", &["sample,dose", "a,1"], "counts as the header");
}

#[test]
fn an_error_names_the_line_in_the_file() {
    for (table, error) in [
        (
            "Run 7\n\na,b\n\"1\n\",2\n\n3\n",
            "line 7 of the table has 1 fields, but the header has 2",
        ),
        ("a,b\n1,2,3\n", "line 2 of the table has 3 fields, but the first row has 2"),
        ("Run 7\na,b\n1,\"2\n3,4\n", "line 3 of the table opens a quote that is never closed"),
        ("\"a,b\n1,2\n", "line 1 of the table opens a quote that is never closed"),
    ] {
        assert_eq!(tasks(table, "{a}").unwrap_err(), error);
    }
}

proptest! {
    #[test]
    fn rows_are_those_of_the_csv_crate(body in "[ab ,\"\n]{0,24}") {
        let text = format!("x,y\n{body}");
        let mut reader = csv::ReaderBuilder::new();
        let records = reader.flexible(true).from_reader(text.as_bytes()).into_byte_records();
        let wanted: Vec<Vec<Vec<u8>>> =
            records.map(|it| it.unwrap().iter().map(Vec::from).collect()).collect();
        let rows = Rows::with_header(text.as_bytes(), 1, b',').1;
        prop_assert_eq!(rows.map(|it| it.fields).collect::<Vec<_>>(), wanted);
    }

    #[test]
    fn no_text_causes_a_panic(text in "(sep=.\n)?[aAb #,;\t\"\n\rß]{0,40}") {
        let from = LinesFrom::Memory(text.into());
        if let Ok(table) = read(from, &[b"{a} {b}"], false) {
            prop_assert!(table.list.index.line_count > 0);
        }
    }
}
