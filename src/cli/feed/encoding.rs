//! The option `--encoding` of the commands that read a table or a data file.

use quorate_runtime::config::text_file::{Encoding, Fault, NotText};

#[derive(Debug, clap::Args)]
pub(crate) struct EncodingArgument {
    /// The file's encoding, such as windows-1252, shift_jis or utf-16le. The default is UTF-8. A byte order mark in the
    /// file takes precedence.
    #[arg(long, value_name = "LABEL", requires = "file", value_parser = parse)]
    pub(crate) encoding: Option<&'static Encoding>,
}

fn parse(label: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(label.as_bytes()).ok_or(
        "this encoding is not supported; use a label of the WHATWG Encoding Standard, such as windows-1252, or \
         save the file as UTF-8",
    )
}

/// The message of an error, and how `--encoding` can help.
pub(crate) fn with_advice(error: &NotText) -> String {
    if error.is_marked {
        return format!("{error} (its byte order mark takes precedence over --encoding)");
    }
    let example = match error.fault {
        Fault::Byte(_) => ", for example --encoding windows-1252",
        Fault::Nul => ", for example --encoding utf-16le",
        Fault::Malformed => "",
    };
    format!("{error}, or name its actual encoding with --encoding{example}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_labels_of_readable_encodings_are_accepted() {
        assert_eq!(parse("Latin1").map(Encoding::name), Ok("windows-1252"));
        for label in ["", "utf-32", "iso-2022-kr"] {
            assert!(parse(label).is_err(), "{label}");
        }
    }
}
