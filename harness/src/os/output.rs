//! Writes the files that options such as `--picture` name, without destroying files of the user.

use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::Path;

use systems::error::{Error, Result};
use systems::file::replace;

/// Writes the output of an option, such as `--picture`, to the file that the option names. Devices and pipes,
/// such as `/dev/stdout`, are written to directly. An existing file is replaced only if it is empty, already
/// contains this text, or is an earlier result according to `is_older`.
///
/// # Errors
///
/// Returns a usage error if the file exists and is not an earlier result. The existing file is then
/// unchanged.
pub(crate) fn write_named(
    option: &str,
    path: &Path,
    text: &str,
    is_older: impl Fn(&[u8]) -> bool,
) -> Result<()> {
    let failed = |error: io::Error| Error::io("write", path, &error);
    if is_stream(path) {
        return OpenOptions::new()
            .write(true)
            .open(path)
            .and_then(|mut file| file.write_all(text.as_bytes()))
            .map_err(failed);
    }
    check_replaceable(option, path, |found| found == text.as_bytes() || is_older(found))?;
    replace(path, text.as_bytes()).map_err(failed)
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

fn check_replaceable(option: &str, path: &Path, is_ours: impl Fn(&[u8]) -> bool) -> Result<()> {
    let refused = |what: &str| {
        Err(Error::usage(format!("{option} {}: {what}", path.display()))
            .help("the file was not changed; choose a new file name"))
    };
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(Error::io("write", path, &error)),
        Ok(found) if found.is_symlink() => refused("it is a symbolic link"),
        Ok(found) if !found.is_file() => refused("it is not a regular file"),
        Ok(found) if found.size() == 0 => Ok(()),
        Ok(_) => match fs::read(path) {
            Ok(text) if is_ours(&text) => Ok(()),
            Ok(_) => refused("a file with this name exists, and it is not an earlier result"),
            Err(error) => Err(Error::io("read", path, &error)),
        },
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_earlier_results_are_replaced() {
        let scratch = tempfile::tempdir().expect("a temporary directory");
        let path = scratch.path().join("out.svg");
        let write = |text: &str| write_named("--picture", &path, text, |old| old.starts_with(b"<svg"));
        for text in ["<svg>1</svg>", "<svg>2</svg>"] {
            write(text).expect("the file is new or an earlier picture");
        }
        fs::write(&path, "a history").expect("a file");
        let error = write("<svg>3</svg>").expect_err("the file is not a picture");
        assert!(error.message.contains("--picture") && error.message.contains("out.svg"), "{error}");
        assert_eq!(fs::read_to_string(&path).expect("the file exists"), "a history");
        write("a history").expect("the file already has this text");
        let link = scratch.path().join("link.svg");
        symlink(&path, &link).expect("a link");
        assert!(write_named("--picture", &link, "<svg/>", |_| true).is_err());
        write_named("--picture", Path::new("/dev/null"), "<svg/>", |_| false).expect("/dev/null is writable");
    }
}
