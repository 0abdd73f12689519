//! The programs that a case tests. They are hashed before its first run, so that the series notices if one is
//! rebuilt while it runs.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use systems::program::{publishable, sha256};

use crate::plan::{FaultSource, Plan, Planner, outline};
use crate::search;
use crate::series::journal::encode::digest;

/// The path of each file, with its SHA-256 and its ctime.
#[derive(Default)]
pub(crate) struct Programs(Vec<(PathBuf, Option<String>, ChangedAt)>);

/// Seconds and nanoseconds; `None` for a missing file.
type ChangedAt = Option<(i64, i64)>;

impl Programs {
    /// The programs of a plan, including the other version of an upgrade test, and the files that its
    /// description names.
    pub(crate) fn new(config: &Plan) -> Self {
        let programs = config.program.iter().chain(&config.other_program);
        let programs = programs.map(|program| (program.path.clone(), Some(program.sha256.clone())));
        let scripts = config.described.iter().flat_map(systems::DescriptionFile::own_files);
        let files = programs.chain(scripts.map(|path| (path.clone(), sha256(&path).ok())));
        Self(files.map(|(path, sha256)| (path.clone(), sha256, changed_at(&path))).collect())
    }

    /// The digests of the programs, the description and the scenarios. They have no paths, so that they are
    /// the same for shards on different machines. `None` if its scenarios cannot be read.
    pub(crate) fn digests(&self, planner: &Planner) -> Option<BTreeMap<String, String>> {
        let mut scenarios = Vec::new();
        match &planner.source {
            FaultSource::Named(all) => scenarios.extend(all.iter().map(|scenario| scenario.digest.clone())),
            FaultSource::Supplied => {
                let all = search::combinations(planner).ok()?;
                scenarios
                    .extend(all.iter().filter_map(|combination| Some(combination.named()?.digest.clone())));
            }
            FaultSource::Tour | FaultSource::Random(_) => {}
        }
        let mut digests = BTreeMap::from([
            ("a scenario".to_owned(), digest(&scenarios)),
            ("the description".to_owned(), digest(&outline::digests(&planner.base.system().file))),
        ]);
        for (path, sha256, _) in &self.0 {
            // Two versions of a program may have the same name.
            let name = format!("the file {}", path.file_name().unwrap_or_default().display());
            *digests.entry(name).or_default() +=
                sha256.as_deref().map_or("missing", |whole| publishable(path, whole));
        }
        Some(digests)
    }

    /// Whether a program under test has changed since the case was prepared. A file is hashed only if its
    /// ctime differs.
    pub(crate) fn have_changed(&self) -> bool {
        self.0.iter().any(|(path, known, time)| changed_at(path) != *time && sha256(path).ok() != *known)
    }
}

fn changed_at(path: &Path) -> ChangedAt {
    path.metadata().ok().map(|file| (file.ctime(), file.ctime_nsec()))
}
