//! No command replaces or deletes a file that the user has written, edited or saved.

use std::fs;
use std::os::unix::fs::symlink;

use crate::support::{Checkout, assert_contains};

const HISTORY: &str = "results/stale-read.jsonl";

#[apply(case)]
fn a_page_is_written_beside_the_users_own_and_replaced_until_it_is_edited() {
    let checkout = Checkout::new().with_file(HISTORY);
    for (subject, page) in [("results", "results/index"), (HISTORY, "results/stale-read.jsonl")] {
        let own = "<!doctype html><title>my own page</title>";
        checkout.write(&format!("{page}.html"), own);
        for _ in 0..2 {
            assert_eq!(checkout.run(0, &format!("report {subject}")).trim(), format!("{page}-2.html"));
        }

        checkout.edit(&format!("{page}-2.html"), "<body>", "<body>my note");
        assert_eq!(checkout.run(0, &format!("report {subject}")).trim(), format!("{page}-3.html"));
        assert_eq!(checkout.read(&format!("{page}.html")), own);
    }
}

#[apply(case)]
fn the_page_of_merged_shards_stays() {
    let checkout = Checkout::new();
    let night = crate::support::repository().join("harness/tests/series/green-night");
    checkout.run(0, &format!("report {}", night.display()));
    let page = checkout.read("results/latest/index.html");
    assert_contains(&checkout.run(0, "report results/latest"), &["index.html"]);
    assert_eq!(checkout.read("results/latest/index.html"), page);
}

#[apply(case)]
fn closing_keeps_an_edited_scenario_and_the_comments_of_an_acceptance() {
    let checkout = Checkout::new().with_file(HISTORY);
    checkout.run(0, &format!("accept {HISTORY} known"));
    let file =
        fs::read_dir(checkout.path("results/saved")).expect("it exists").flatten().next().expect("a file");
    let accepted = format!("results/saved/{}", file.file_name().display());
    checkout.write(&accepted, &format!("# My notes.\n{}", checkout.read(&accepted)));

    checkout.run(0, &format!("close {HISTORY} fixed"));
    assert_eq!(checkout.read(&accepted).trim(), "# My notes.");

    let closed = accepted.replace("accepted-", "closed-");
    checkout.append(&closed, "# Edited afterwards.");
    let edited = checkout.read(&closed);
    assert_contains(&checkout.run(0, &format!("close {HISTORY} again")), &["is unchanged"]);
    assert_eq!(checkout.read(&closed), edited);
}

#[apply(case)]
fn clean_spares_runs_that_the_user_has_saved_moved_or_changed() {
    let checkout = Checkout::new();
    let untouched = "results/raft-kv-register/20261201T080000-1";
    let spared = [
        "results/raft-kv-register/20261201T080000-2",
        "results/raft-kv-register/20261201T080000-3-important",
        "results/keep/20261201T080000-4",
    ];
    for run in spared.into_iter().chain([untouched]) {
        checkout.copy_record("half-a-quorum", run);
    }
    checkout.write(&format!("{}/notes.txt", spared[0]), "my notes");
    checkout.run(0, &format!("report {untouched} --save 20261201T080000-1"));

    assert_contains(&checkout.run(0, "clean --keep 0"), &["1 run deleted"]);
    assert!(!checkout.path(untouched).exists() && checkout.path("results/saved/20261201T080000-1").exists());
}

#[apply(case)]
fn only_a_link_of_the_harness_is_replaced_by_the_latest_result() {
    let checkout = Checkout::new();
    let night = crate::support::repository().join("harness/tests/series/green-night");
    checkout.write("file/latest", "v1.4.2");
    checkout.write("link/releases/1.4.2/notes", "v1.4.2");
    symlink("releases/1.4.2", checkout.path("link/latest")).expect("a link");

    for (results, file) in [("file", "file/latest"), ("link", "link/latest/notes")] {
        let text = checkout.run(0, &format!("report {} --results {results}", night.display()));
        assert_contains(&text, &["stays as it is"]);
        assert_eq!(checkout.read(file), "v1.4.2");
    }
}
