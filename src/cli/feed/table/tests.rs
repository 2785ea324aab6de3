//! Whole tables, with their rows and warnings.

use std::io::Cursor;

use super::*;

fn options(template: &str) -> TableOptions {
    let template = Template::parse(template).unwrap();
    TableOptions {
        template,
        columns: Vec::new(),
        has_quotes: true,
        is_multiline: false,
        is_text: false,
        decimal: None,
    }
}

/// The rows, one on each line, and the warnings.
fn load(
    text: &(impl AsRef<[u8]> + ?Sized),
    options: TableOptions,
) -> Result<(String, Vec<String>), String> {
    let (text, read) = (Box::new(Cursor::new(text.as_ref().to_vec())), ReadOptions::default());
    let named = |(line, problem): (u64, TableProblem)| format!("line {line}: {problem}");
    let mut table = Table::surveyed(text.clone(), text, &options, &read).map_err(named)?;
    let mut found = String::new();
    while let Some(row) = table.next().map_err(named)? {
        found += &format!("{} {} {}\n", row.line, row.topic, row.value);
    }
    Ok((found, read.findings.warnings().iter().map(ToString::to_string).collect()))
}

fn read(text: &str, template: &str) -> Result<String, String> {
    load(text, options(template)).map(|(rows, _)| rows)
}

const EXPECTED: &str = "2 shop/Berlin/A 1 {\"city\":\"Berlin\",\"article no\":\"A 1\",\"price\":19.50}\n\
        3 shop/Köln/007 {\"city\":\"Köln\",\"article no\":\"007\",\"price\":null}\n";

#[test]
fn rows_are_objects_under_the_names_of_their_columns() {
    let template = "shop/{city}/{article no}";
    let table = "city,article no,price\nBerlin,A 1,19.50\nKöln,007,\n";
    assert_eq!(read(table, template).as_deref(), Ok(EXPECTED));
    for delimiter in [";", "\t"] {
        assert_eq!(read(&table.replace(',', delimiter), template).as_deref(), Ok(EXPECTED));
    }
    assert_eq!(read(&table.replace('\n', "\r\n"), template).as_deref(), Ok(EXPECTED));
    let spaced = table.replace(',', " , ");
    assert_eq!(read(&spaced, "shop/{City}/{ARTICLE NO}").as_deref(), Ok(EXPECTED));
    let quoted = table.replace("price", "\"price\"").replace("Berlin", "\"Berlin\"");
    assert_eq!(read(&quoted, template).as_deref(), Ok(EXPECTED));
}

#[test]
fn titles_and_empty_rows_are_passed_over() {
    let table = "sep=;\nPrices of May;;\n\n;;\ncity ; price;\nBerlin;5;\n;;\n\nKöln;6;;;\n";
    let expected =
        "6 Berlin {\"city\":\"Berlin\",\"price\":5}\n9 Köln {\"city\":\"Köln\",\"price\":6}\n";
    assert_eq!(read(table, "{city}").as_deref(), Ok(expected));
}

#[test]
fn a_comma_in_a_number_has_to_be_named() {
    let table = "city;price\nBerlin;1.234,50\n";
    let refused = read(table, "{city}").unwrap_err();
    assert!(refused.starts_with("line 2: column \"price\": \"1.234,50\""), "{refused}");
    let comma =
        load(table, TableOptions { decimal: Some(DecimalMark::Comma), ..options("{city}") })
            .map(|(rows, _)| rows);
    assert_eq!(comma.as_deref(), Ok("2 Berlin {\"city\":\"Berlin\",\"price\":1234.50}\n"));
}

#[test]
fn addresses_and_lists_stay_text_unless_their_column_has_thousands() {
    let (point, comma) = (Some(DecimalMark::Point), Some(DecimalMark::Comma));
    for (decimal, cells, expected) in [
        (comma, "192.168.100.200 10.0.0.1", r#""192.168.100.200" "10.0.0.1""#),
        (comma, "192.168.001.010 192.168.100.200", r#""192.168.001.010" "192.168.100.200""#),
        (None, "192.168.100.200 101,102,103", r#""192.168.100.200" "101,102,103""#),
        (point, "123,456,789 1,234,567", "123456789 1234567"),
        (point, "100,000,000", "100000000"),
        (point, "123,456 1,234.50", "123456 1234.50"),
        (comma, "123.456.789 1.234.567.890 1.200.100.250", "123456789 1234567890 1200100250"),
        (comma, "1.200.100.250,5 1.200.100.050", "1200100250.5 1200100050"),
    ] {
        let rows = cells.split(' ').map(|cell| format!("a;{cell}\n"));
        let table = format!("name;cell\n{}", String::from_iter(rows));
        let (rows, warnings) = load(&table, TableOptions { decimal, ..options("{name}") }).unwrap();
        let values = rows.lines().map(|row| row.rsplit_once(':').unwrap().1.trim_end_matches('}'));
        assert_eq!(Vec::from_iter(values).join(" "), expected);
        assert!(warnings.is_empty(), "{cells}: {warnings:?}");
    }
    let columns = vec![TypedColumn::parse("cell=number").unwrap()];
    let typed = TableOptions { decimal: point, columns, ..options("{name}") };
    assert!(load("name;cell\na;123,456,789\n", typed).unwrap().0.contains(":123456789}"));
}

#[test]
fn what_is_wrong_is_named_with_its_line() {
    for (table, expected) in [
        ("", "line 1: the table has no rows"),
        ("\n\nTown,price\nBerlin,5\n", "line 3: the table has no column \"city\""),
        ("Town,price\nBerlin,5\n", "its columns are [\"Town\", \"price\"]"),
        ("title\r\ncity,price\rBonn,5\nBerlin\r", "line 4: the row has 1 cells"),
        ("city,price,price\nBerlin,5,6\n", "line 1: two columns have the name \"price\""),
        ("city,price\nBerlin\n", "line 2: the row has 1 cells, and the table has 2 columns"),
        ("city,price\nBerlin,1,5\n", "line 2: the row has 3 cells"),
        ("city,\nBerlin,5\n", "line 2: \"5\" is in column 2"),
        ("city,price\nBerlin,5\n,6\n", "line 3: the cell in the column \"city\" is empty"),
        ("city,price\nBerlin/Mitte,5\n", "line 2: \"Berlin/Mitte\""),
        ("city,price\nBerlin,\"5\nKöln,6\n", "line 2: a quote that opens"),
        ("city,price\r\nBerlin,\"5\r\n", "line 2: a quote that opens"),
    ] {
        let refused = read(table, "shop/{city}").unwrap_err();
        assert!(refused.contains(expected), "{refused}");
    }
}

#[test]
fn a_column_has_one_type_in_any_order_of_its_rows() {
    for (cells, expected) in [
        ("10115|01067", Ok(r#""10115" "01067""#)),
        ("5|12345678901234567", Ok(r#""5" "12345678901234567""#)),
        ("NA|1.5||2", Ok("null 1.5 null 2")),
        ("True|false|N/A", Ok("true false null")),
        ("true|maybe", Ok(r#""true" "maybe""#)),
        ("Emma|1984|NA|Ulysses", Ok(r#""Emma" "1984" "NA" "Ulysses""#)),
        ("5%|7%", Ok(r#""5%" "7%""#)),
        ("1.5|2.5|n.a.", Err("--column 'cell=string'")),
        ("5|7%|8%", Err("--column 'cell=string'")),
        ("1.5|007", Err("--column 'cell=number'")),
        ("1|true", Err("=boolean")),
        ("\"1,234\"|5", Err("--decimal point")),
        ("\"1,5\"", Err("--decimal comma")),
    ] {
        let rows: Vec<_> =
            cells.split('|').enumerate().map(|(id, cell)| format!("{id},{cell}\n")).collect();
        for rows in [rows.clone(), rows.into_iter().rev().collect()] {
            let found = read(&format!("id,cell\n{}", rows.concat()), "{id}").map(|rows| {
                let mut rows: Vec<_> =
                    rows.lines().map(|row| row.split_once(' ').unwrap().1).collect();
                rows.sort_unstable();
                let values =
                    rows.iter().map(|row| row.rsplit_once(':').unwrap().1.trim_end_matches('}'));
                Vec::from_iter(values).join(" ")
            });
            match expected {
                Ok(values) => assert_eq!(found.as_deref(), Ok(values)),
                Err(flag) => assert!(found.as_ref().unwrap_err().contains(flag), "{found:?}"),
            }
        }
    }
}

#[test]
fn types_can_be_specified() {
    let table = "id,mixed,share,flag,name,zip\na,NA,5%,True,Ann,01067\nb,1.5,7%,False,NA,10115\n";
    let (rows, warnings) =
        load(table, typed(&["mixed=number", "share=string", "flag=boolean", "zip=string"]))
            .unwrap();
    assert!(
        rows.contains(r#""mixed":null,"share":"5%","flag":true"#)
            && rows.contains(r#""zip":"10115""#),
        "{rows}"
    );
    assert!(warnings.is_empty(), "{warnings:?}");
    assert!(load(table, typed(&["zap=string"])).unwrap_err().contains("which --column refers to"));
}

fn typed(columns: &[&str]) -> TableOptions {
    let columns = columns.iter().map(|column| TypedColumn::parse(column).unwrap()).collect();
    TableOptions { columns, ..options("{id}") }
}

/// Tries every placement of quotes around and inside the cells of two rows and the header.
#[test]
fn quotes_never_merge_rows_silently() {
    let forms = ["x", "\"x", "x\"", "\"x\" y"];
    for choice in 0..forms.len().pow(5) {
        let [a, b, c, d, e] =
            [0, 1, 2, 3, 4].map(|at| forms[choice / forms.len().pow(at) % forms.len()]);
        let table = format!("id\tname\t{a}\n1\t{b}\t{c}\n2\tx\tx\n3\t{d}\t{e}\n");
        match read(&table, "{id}") {
            Ok(rows) => assert_eq!(rows.lines().count(), 3, "{table}"),
            Err(refused) => assert!(refused.contains("quote"), "{table}: {refused}"),
        }
        let (rows, _) =
            load(&table, TableOptions { has_quotes: false, ..options("{id}") }).unwrap();
        assert!(rows.lines().count() == 3 && rows.contains(&Value::from(d).to_string()), "{table}");
    }
    let refused = read("id\tname\n1\t\"Weird Al\" Yankovic\n", "{id}").unwrap_err();
    assert!(refused.starts_with("line 2") && refused.contains("--no-quotes"), "{refused}");
    let (_, warnings) = load("id,address\n1,\"High Street\nLeeds\" \n", options("{id}")).unwrap();
    assert!(warnings.is_empty(), "{warnings:?}");
    let table = "id,address\n1,\"High Street\nLeeds, UK\"\n";
    assert!(read(table, "{id}").unwrap_err().contains("--multiline"));
    let (rows, _) = load(table, TableOptions { is_multiline: true, ..options("{id}") }).unwrap();
    assert_eq!(rows, "2 1 {\"id\":1,\"address\":\"High Street\\nLeeds, UK\"}\n");
}

#[test]
fn files_of_pandas_have_the_values_of_their_data_frame() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/pandas");
    let file = |name: &str| std::fs::read_to_string(format!("{folder}/{name}")).unwrap();
    let expected: Vec<Value> = serde_json::from_str(&file("expected.json")).unwrap();
    for (name, decimal) in
        [("default.csv", None), ("tabs.tsv", None), ("decimal-comma.csv", Some(DecimalMark::Comma))]
    {
        let (rows, warnings) =
            load(&file(name), TableOptions { decimal, ..typed(&["flag=boolean", "code=string"]) })
                .unwrap();
        let value = |row: &str| serde_json::from_str(&row[row.find('{').unwrap()..]).unwrap();
        assert_eq!(rows.lines().map(value).collect::<Vec<Value>>(), expected, "{name}");
        assert!(warnings.len() == 1 && warnings[0].contains("index=False"), "{warnings:?}");
    }
}

#[test]
fn lines_may_end_with_a_carriage_return() {
    for table in ["id,\"a\nb\"\n\"x,y\",5\n\nz,6\n", "id,5\" disk\nx,1\ny,2"] {
        let expected = read(table, "{id}").unwrap();
        assert_eq!(expected.lines().count(), 2);
        for end in ["\r", "\r\n"] {
            let table = table.replace('\n', end).replace(&format!("a{end}b"), "a\nb");
            assert_eq!(read(&table, "{id}").unwrap(), expected, "{table:?}");
        }
    }
    for (end, escaped) in [("\r", r"\r"), ("\n", r"\n"), ("\r\n", r"\r\n")] {
        let rows = read(&format!("id,a{end}x,\"1{end}{end}2\"{end}y,z"), "{id}").unwrap();
        assert!(rows.contains(&format!("\"1{escaped}{escaped}2\"}}\n5 y ")), "{rows}");
    }
}

#[test]
fn a_row_has_a_limit() {
    let long = "x".repeat(LINE_BYTES_MAX);
    assert!(read(&format!("id,{long}"), "{id}").unwrap_err().starts_with("line 1: longer than"));
    assert!(read(&format!("id\r{long}\r"), "{id}").unwrap_err().starts_with("line 2: longer than"));
    assert!(read(&format!("id\n\"\n{long}\""), "{id}").unwrap_err().contains("not closed"));
}
