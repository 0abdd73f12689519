//! The scripts with which the GitHub action restores a night's history and collects its artifact. A server on
//! loopback stands in for GitHub's API.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::symlink;

use serde_json::{Value as Json, json};

use crate::support::{Checkout, assert_contains, repository, run_command};

const HISTORY: &str = "results/nightly/history";

/// A job of the workflow run 500.
fn job() -> Checkout {
    ["jq", "curl"].into_iter().for_each(test_runner::require_program);
    if std::process::Command::new("unzip").output().is_err() {
        test_runner::ignore("this machine has no unzip");
    }
    Checkout::with_python()
        .env("HISTORY", HISTORY)
        .env("IS_WHOLE", "true")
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

/// Returns the artifact of a job that has found a failure in this run, as GitHub serves it.
fn artifact_of(run: &str) -> Vec<u8> {
    let job = job();
    job.write(&format!("{HISTORY}/failures/{run}.toml"), "a failure");
    run_command(0, script(&job, "collect").arg("upload"));
    run_command(0, &mut job.program("python3", "-m zipfile -c night.zip upload/history.tar"));
    std::fs::read(job.path("night.zip")).expect("it was just written")
}

/// The artifact of a run has the same ID. Below 400, it has expired. Run 473 belongs to another workflow, and
/// a rate limit refuses the artifact of run 499.
fn listed(run: u32, name: &str, branch: &str, repository: u32) -> Json {
    let origin =
        json!({ "id": run, "head_branch": branch, "head_repository_id": repository, "repository_id": 1 });
    json!({ "id": run, "name": name, "created_at": run.to_string(), "workflow_run": origin })
}

fn night(run: u32) -> Json {
    listed(run, "nightly", "main", 1)
}

fn text(value: &Json) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// The page of the wanted artifacts for which a query asks.
fn page(artifacts: &Json, query: &str, is_wanted: impl Fn(&Json) -> bool) -> Vec<u8> {
    let page: usize = query.rsplit('=').next().and_then(|page| page.parse().ok()).expect("a page");
    let wanted: Vec<_> =
        artifacts.as_array().expect("a list").iter().filter(|artifact| is_wanted(artifact)).collect();
    json!({ "artifacts": wanted.chunks(100).nth(page - 1).unwrap_or_default() }).to_string().into_bytes()
}

/// Serves this list of artifacts, or refuses to list any.
fn serve(artifacts: Option<Json>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));

    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let has_token = head.iter().any(|line| line == "Authorization: Bearer a-token");
            let path = head[0].split(' ').nth(1).expect("a request line");
            let parts: Vec<_> =
                path.trim_start_matches("/repos/us/mykv/actions/").split(['/', '?']).collect();

            let (status, body) = match (&parts[..], artifacts.as_ref().filter(|_| has_token)) {
                (_, None) => (403, Vec::new()),
                (["artifacts", query], Some(list)) => {
                    let has_name =
                        |artifact: &Json| query.starts_with(&format!("name={}&", text(&artifact["name"])));
                    assert!(query.starts_with("name="), "the list of all artifacts can be huge");
                    (200, page(list, query, has_name))
                }
                (["runs", id, "artifacts", query], Some(list)) => {
                    (200, page(list, query, |artifact| text(&artifact["workflow_run"]["id"]) == *id))
                }
                (["workflows", "0", "runs", _], Some(list)) => {
                    let ids = list
                        .as_array()
                        .expect("a list")
                        .iter()
                        .map(|artifact| &artifact["workflow_run"]["id"]);
                    let own = ids.filter(|id| **id != 473 && id.as_u64() < Some(500));
                    let first = json!(100);
                    let runs: Vec<_> = own
                        .chain([&first])
                        .map(|id| json!({ "id": id, "run_attempt": 1, "status": "completed" }))
                        .collect();
                    (200, json!({ "workflow_runs": runs }).to_string().into_bytes())
                }
                (["runs", id], _) => {
                    (200, json!({ "workflow_id": u8::from(*id == "473") }).to_string().into_bytes())
                }
                (["artifacts", "499", "zip"], _) => (403, Vec::new()),
                (["artifacts", id, "zip"], _) if *id >= "400" => (200, artifact_of(id)),
                _ => (410, Vec::new()),
            };
            let head = format!("HTTP/1.1 {status} -\r\nContent-Length: {}\r\n\r\n", body.len());
            stream.write_all(&[head.as_bytes(), &body].concat()).expect("curl waits for it");
        }
    });
    url
}

/// Runs the restore step in the nth run of the workflow. The cache has restored the nights of the `cached`
/// runs.
fn restore(nth_run: u32, cached: &[u32], artifacts: Option<Json>) -> Checkout {
    let key = cached.last().map(|run| format!("harness-history-{run}-1")).unwrap_or_default();
    let job = job().env("GITHUB_RUN_NUMBER", nth_run.to_string()).env("CACHED", key);
    for run in cached {
        job.write(&format!("{HISTORY}/included/{run}-nightly"), "");
        job.write(&format!("{HISTORY}/included/artifact-{run}"), "");
    }
    run_command(0, script(&job, "restore").env("GITHUB_API_URL", serve(artifacts)));
    job
}

fn has_lost_history(job: &Checkout) -> bool {
    job.path(HISTORY).join("lost-in-run-500.json").exists()
}

/// The runs whose failures have come from artifacts.
fn downloaded(job: &Checkout) -> Vec<u32> {
    (400..500).filter(|run| job.path(&format!("{HISTORY}/failures/{run}.toml")).exists()).collect()
}

#[apply(case)]
fn a_current_cache_and_a_first_night_need_no_artifact() {
    for (nth_run, cached, artifacts) in [
        (9, &[300, 400][..], Some(json!([night(300), night(400)]))),
        (9, &[400], None),
        (1, &[], Some(json!([]))),
        (1, &[], None),
    ] {
        let job = restore(nth_run, cached, artifacts);
        assert!(!has_lost_history(&job) && downloaded(&job).is_empty(), "{nth_run} {cached:?}");
    }
}

#[apply(case)]
fn what_the_cache_lacks_comes_from_the_artifacts_of_these_nights_on_this_branch() {
    let foreign = [listed(470, "nightly", "main", 2), listed(471, "nightly", "topic", 1), night(473)];
    let first_page: Vec<_> = (600..700).map(|run| listed(run, "nightly", "topic", 1)).collect();
    let unmerged = listed(420, "nightly-2of4", "main", 1);
    for (cached, own, expected) in [
        (&[][..], vec![night(400)], &[400][..]),
        // The cache is that of a run which has overlapped with another.
        (&[410], vec![night(400), night(410), unmerged], &[400, 420]),
    ] {
        let job = restore(9, cached, Some([&first_page[..], &foreign, &own].concat().into()));
        assert!(!has_lost_history(&job));
        assert_eq!(downloaded(&job), expected);
        assert!(job.path(HISTORY).join("included/run-400-1").exists(), "the next night skips that run");
    }
}

#[apply(case)]
fn the_artifact_of_a_repeated_job_is_included_and_a_refused_one_is_left_for_the_next_night() {
    let mut repeated = night(410);
    repeated["id"] = json!(411);
    let job = restore(9, &[410], Some(json!([repeated, night(499)])));

    assert_eq!(downloaded(&job), [411]);
    assert!(has_lost_history(&job));
    assert!(!job.path(HISTORY).join("included/artifact-499").exists());
    assert!(!job.path(HISTORY).join("included/run-499-1").exists());
}

#[apply(case)]
fn a_lost_history_keeps_nights_from_passing_until_a_commit_closes_that() {
    let expired = json!([night(200), night(300)]);
    for (cached, artifacts) in [(&[][..], Some(expired.clone())), (&[200], Some(expired)), (&[], None)] {
        assert!(has_lost_history(&restore(9, cached, artifacts)), "{cached:?}");
    }

    let job = restore(9, &[], Some(json!([])));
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

    run_command(0, script(&job, "collect").arg("upload").env("HISTORY", "results/nightly"));
    assert_eq!(run_command(0, &mut job.program("tar", "--list --file upload/history.tar")), "");
    let night = "upload/nightly/2027-01-02-1of2";
    assert_eq!(job.find("upload", "plan.json"), [format!("{night}/examples/lost-write-3fa2c1/plan.json")]);
    assert_eq!(job.find("upload", "journal.jsonl"), [format!("{night}/journal.jsonl")]);
    assert!(!job.path(night).join("calibration").exists());
}
