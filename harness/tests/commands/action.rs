//! The scripts with which the GitHub action restores a night's history and collects its artifact. A server on
//! loopback stands in for GitHub's API.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::symlink;

use serde_json::{Value as Json, json};

use crate::support::{Checkout, assert_contains, repository, run_command};

const OPEN_FAILURE: &str = "results/nightly/history/failures/open.toml";

/// A job of the workflow run 500.
fn job() -> Checkout {
    ["jq", "curl"].into_iter().for_each(test_runner::require_program);
    if std::process::Command::new("unzip").output().is_err() {
        test_runner::ignore("this machine has no unzip");
    }
    Checkout::with_python()
        .env("HISTORY", "results/nightly/history")
        .env("NAME", "nightly")
        .env("TOKEN", "a-token")
        .env("DEFAULT_BRANCH", "main")
        .env("GITHUB_HEAD_REF", "")
        .env("GITHUB_REF_NAME", "main")
        .env("GITHUB_REPOSITORY", "us/mykv")
        .env("GITHUB_RUN_ID", "500")
        .env("no_proxy", "127.0.0.1")
}

fn script(job: &Checkout, name: &str) -> std::process::Command {
    let mut command = job.program("bash", "");
    command.arg(repository().join(".github/action").join(name));
    command
}

/// Returns the artifact of a night with an open failure, as GitHub serves it.
fn artifact_of_red_night() -> Vec<u8> {
    let job = job();
    job.write(OPEN_FAILURE, "a failure");
    run_command(0, script(&job, "collect").arg("upload").env("IS_WHOLE", "true"));
    run_command(0, &mut job.program("python3", "-m zipfile -c night.zip upload/history.tar"));
    std::fs::read(job.path("night.zip")).expect("it was just written")
}

fn listed(id: u32, run: u32, branch: &str, repository: u32) -> Json {
    let run =
        json!({ "id": run, "head_branch": branch, "head_repository_id": repository, "repository_id": 1 });
    json!({ "id": id, "created_at": format!("2027-01-0{id}T03:00:00Z"), "workflow_run": run })
}

/// Serves this list of artifacts, or refuses to list any. Only the artifact 2 can be downloaded.
fn serve(artifacts: Option<Json>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let archive = artifact_of_red_night();

    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let has_token = head.iter().any(|line| line == "Authorization: Bearer a-token");
            let path =
                head[0].split(' ').nth(1).and_then(|path| path.strip_prefix("/repos/us/mykv/actions/"));

            let (status, body) = match (path, artifacts.as_ref().filter(|_| has_token)) {
                (_, None) => (403, Vec::new()),
                (Some("artifacts?name=nightly&per_page=100"), Some(list)) => {
                    (200, json!({ "artifacts": list }).to_string().into_bytes())
                }
                (Some("artifacts/2/zip"), _) => (200, archive.clone()),
                _ => (410, Vec::new()),
            };
            let head = format!("HTTP/1.1 {status} -\r\nContent-Length: {}\r\n\r\n", body.len());
            stream.write_all(&[head.as_bytes(), &body].concat()).expect("curl waits for it");
        }
    });
    url
}

/// Runs the restore step in the nth run of the workflow, after the cache has matched this key.
fn restore(nth_run: u32, cached: &str, artifacts: Option<Json>) -> Checkout {
    let job = job().env("GITHUB_RUN_NUMBER", nth_run.to_string()).env("CACHED", cached);
    run_command(0, script(&job, "restore").env("GITHUB_API_URL", serve(artifacts)));
    job
}

fn has_lost_history(job: &Checkout) -> bool {
    !job.find("results", "lost-in-run-500.json").is_empty()
}

#[apply(case)]
fn a_current_cache_and_a_first_night_need_no_artifact() {
    let last = json!([listed(2, 400, "main", 1)]);
    for (nth_run, cached, artifacts) in [
        (9, "harness-history-400-1", Some(last)),
        (9, "harness-history-400-1", None),
        (1, "", Some(json!([]))),
        (1, "", None),
    ] {
        let job = restore(nth_run, cached, artifacts);
        assert!(!has_lost_history(&job) && !job.path(OPEN_FAILURE).exists(), "{nth_run} {cached}");
    }
}

#[apply(case)]
fn a_missing_or_outdated_cache_is_completed_from_the_last_artifact_of_this_branch() {
    let of_fork = listed(4, 470, "main", 2);
    let artifacts =
        json!([listed(1, 300, "main", 1), of_fork, listed(3, 450, "topic", 1), listed(2, 400, "main", 1)]);
    for cached in ["", "harness-history-300-1"] {
        let job = restore(9, cached, Some(artifacts.clone()));
        assert!(!has_lost_history(&job) && job.read(OPEN_FAILURE) == "a failure", "{cached}");
    }
}

#[apply(case)]
fn a_lost_history_keeps_nights_from_passing_until_a_commit_closes_that() {
    let expired = json!([listed(2, 300, "main", 1), listed(3, 400, "main", 1)]);
    for (cached, artifacts) in
        [("", Some(expired.clone())), ("harness-history-300-1", Some(expired)), ("", None)]
    {
        assert!(has_lost_history(&restore(9, cached, artifacts)), "{cached}");
    }

    let job = restore(9, "", Some(json!([])));
    let report = format!("report {}", repository().join("harness/tests/series/green-night").display());
    assert_contains(&job.run(2, &report), &["could not restore the history", "harness close"]);
    let name = job.json(2, &report)["failures"][0]["name"].take();
    job.run(0, &format!("close {} looked", name.as_str().expect("a name")));
}

#[apply(case)]
fn the_artifact_has_the_reports_of_this_night_and_no_file_of_a_node() {
    let job = job();
    for file in [
        "nightly/2027-01-02-1of2/journal.jsonl",
        "nightly/2027-01-02-1of2/examples/lost-write-3fa2c1/plan.json",
        "nightly/2027-01-02-1of2/calibration/run/nodes/n1/data/a:b/plan.json",
        "nightly/2027-01-02-1of2/runs/mykv/run/plan.json",
        "another/2027-01-02-1of1/journal.jsonl",
    ] {
        job.write(&format!("results/{file}"), "");
    }
    symlink("nightly/2027-01-02-1of2", job.path("results/latest")).expect("a link");

    run_command(0, script(&job, "collect").arg("upload").env("IS_WHOLE", "false"));
    let night = "upload/nightly/2027-01-02-1of2";
    assert_eq!(job.find("upload", "plan.json"), [format!("{night}/examples/lost-write-3fa2c1/plan.json")]);
    assert_eq!(job.find("upload", "journal.jsonl"), [format!("{night}/journal.jsonl")]);
    assert!(!job.path(night).join("calibration").exists());
}
