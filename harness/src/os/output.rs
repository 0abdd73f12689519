//! Writes files into places where the user has files too, and never replaces one of those.
//!
//! A name does not show who has written a file, and the user may have edited one of ours. So such a file ends
//! with a *seal*: a comment with a digest of the rest. Only a file with an intact seal is replaced.

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use systems::error::{Error, Result};
use systems::file::replace;
use systems::program::sha256_of;

/// The kind of a file, which determines how a comment looks.
#[derive(Clone, Copy)]
pub(crate) enum Syntax {
    /// HTML or SVG.
    Markup,
    Toml,
    /// A file for other programs, which may not accept a comment. It gets no seal, and is never replaced.
    Foreign,
}

impl Syntax {
    fn seal(self, text: &str) -> String {
        let note = format!(
            "The harness replaces this file, unless you edit it ({:.8}).",
            sha256_of(text.as_bytes())
        );
        match self {
            Self::Markup => format!("{text}\n<!-- {note} -->\n"),
            Self::Toml => format!("{text}\n# {note}\n"),
            Self::Foreign => text.to_owned(),
        }
    }

    /// Whether nothing is lost if `text` replaces a file with this content.
    fn may_replace(self, content: &[u8], text: &str) -> bool {
        let content = String::from_utf8_lossy(content);
        let without_seal = content.trim_end().rsplit_once('\n').map(|(rest, _)| rest);
        content == text || without_seal.is_some_and(|rest| self.seal(rest) == content)
    }
}

/// Writes a file whose name the harness has chosen, and returns its path. If the user has a file with that
/// name, it takes another, such as `index-2.html`. `text` gives the content for a name.
///
/// # Errors
///
/// Fails if the file cannot be written.
pub(crate) fn write_beside(path: &Path, text: impl Fn(&str) -> String, syntax: Syntax) -> Result<PathBuf> {
    let [stem, extension] =
        [path.file_stem(), path.extension()].map(|part| part.unwrap_or_default().display());
    for number in 1.. {
        let name =
            if number == 1 { format!("{stem}.{extension}") } else { format!("{stem}-{number}.{extension}") };
        let candidate = path.with_file_name(&name);
        let text = text(&name);
        if obstacle(&candidate, &text, syntax)?.is_none() {
            return super::write(&candidate, &syntax.seal(&text)).map(|()| candidate);
        }
    }
    unreachable!("the disk is full before the numbers overflow")
}

/// Writes the output of an option, such as `--picture`, to the file that the option names. Devices and pipes,
/// such as `/dev/stdout`, are written to directly.
///
/// # Errors
///
/// Returns a usage error if the user has a file with that name. That file is then unchanged.
pub(crate) fn write_named(option: &str, path: &Path, text: &str, syntax: Syntax) -> Result<()> {
    let failed = |error: io::Error| Error::io("write", path, &error);
    if is_stream(path) {
        return OpenOptions::new()
            .write(true)
            .open(path)
            .and_then(|mut file| file.write_all(text.as_bytes()))
            .map_err(failed);
    }
    if let Some(obstacle) = obstacle(path, text, syntax)? {
        return Err(Error::usage(format!("{option} {}: {obstacle}", path.display()))
            .help("the file was not changed; choose a new file name"));
    }
    replace(path, syntax.seal(text).as_bytes()).map_err(failed)
}

/// Returns whether the path is a device or a pipe. Symbolic links are followed only in `/dev` and `/proc`,
/// where ordinary users cannot create links.
fn is_stream(path: &Path) -> bool {
    let is_stream = |found: fs::Metadata| found.file_type().is_char_device() || found.file_type().is_fifo();
    let is_system_directory = path
        .parent()
        .and_then(|parent| parent.canonicalize().ok())
        .is_some_and(|parent| parent == Path::new("/dev") || parent.starts_with("/proc"));
    let found = if is_system_directory { fs::metadata(path) } else { fs::symlink_metadata(path) };
    found.is_ok_and(is_stream)
}

/// Says why `text` must not replace what is at this path.
fn obstacle(path: &Path, text: &str, syntax: Syntax) -> Result<Option<&'static str>> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::io("write", path, &error)),
        Ok(found) if found.is_symlink() => Ok(Some("it is a symbolic link")),
        Ok(found) if !found.is_file() => Ok(Some("it is not a regular file")),
        Ok(found) if found.size() == 0 => Ok(None),
        Ok(_) => match fs::read(path) {
            Ok(content) if syntax.may_replace(&content, text) => Ok(None),
            Ok(_) => Ok(Some("a file with this name exists, and it is not an unedited earlier result")),
            Err(error) => Err(Error::io("read", path, &error)),
        },
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_unedited_earlier_results_are_replaced() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let path = scratch.path().join("out.svg");
        let write = |text: &str| write_named("--picture", &path, text, Syntax::Markup);
        for text in ["<svg>1</svg>", "<svg>2</svg>\n", "<svg>3</svg>"] {
            write(text).expect("the file is new or an earlier picture");
        }

        let edited = fs::read_to_string(&path).expect("the file exists").replace(">3<", ">three<");
        for own in [&edited, "<svg>a logo</svg>"] {
            fs::write(&path, own).expect("a file");
            let error = write("<svg>4</svg>").expect_err("the file is the user's");
            assert!(error.message.contains("--picture") && error.message.contains("out.svg"), "{error}");
            assert_eq!(fs::read_to_string(&path).expect("the file exists"), own);
        }
        write("<svg>a logo</svg>").expect("the file already has this text");

        let link = scratch.path().join("link.svg");
        symlink(&path, &link).expect("a link");
        assert!(write_named("--picture", &link, "<svg/>", Syntax::Markup).is_err());
        write_named("--picture", Path::new("/dev/null"), "<svg/>", Syntax::Markup).expect("it is writable");
    }
}
