//! Embeds the stories in `checkers/testdata/CHECKER/`, with which each run tests the checkers. So the stories of a new
//! checker need no entry in another list.

use std::path::PathBuf;
use std::{env, fs, io};

const TESTDATA: &str = "../checkers/testdata";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={TESTDATA}");
    let mut stories = Vec::new();
    for folder in fs::read_dir(TESTDATA)? {
        let folder = folder?;
        for file in fs::read_dir(folder.path())? {
            let file = file?;
            if file.path().extension().is_some_and(|extension| extension == "txt") {
                stories.push((folder.file_name(), file.file_name(), fs::read_to_string(file.path())?));
            }
        }
    }
    stories.sort();
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    fs::write(out.join("stories.rs"), format!("&{stories:?}"))
}
