//! A machine that runs out of a resource, and nodes that use one up themselves.

use nemesis::faults::Needs;
use test_runner::{require, require_program};

use crate::support::{Checkout, assert_contains, run_command, with_toy};

const TEST: &str =
    "harness test --system mine.toml --nodes 1 --faults none --time-limit 2 --rate 20 --seed 1";

/// A node that runs this line of Python in a thread, as soon as the clients have begun.
fn after_boot(line: &str) -> Checkout {
    let script = format!(
        r#"
run = sys.argv[1] + "/../.."
def fill(path):
    with open(path, "wb", 0) as file:
        while True: file.write(bytes(1 << 20))
def act():
    while '"type":"ok"' not in open(run + "/history.jsonl").read(): time.sleep(0.05)
    try:
        {line}
    except OSError as error:
        print(error, file=sys.stderr)
        os.abort()
threading.Thread(target=act).start()
print("this log now has a block of its own", file=sys.stderr)"#
    );
    with_toy("", &script)
}

/// Runs the test with its results on a disk of 48 MiB.
fn on_small_disk(checkout: &Checkout, status: i32) -> String {
    require(Needs::Packets);
    require_program("unshare");
    let script =
        format!("mkdir results && mount -t tmpfs -o size=48m,nr_inodes=8000 tmpfs results && {TEST}");
    run_command(status, checkout.program("unshare", "--map-root-user --mount sh -c").arg(script))
}

#[apply(case)]
fn a_node_that_cannot_allocate_its_log_has_not_crashed() {
    let script = "try: os.posix_fallocate(os.open('wal', os.O_CREAT | os.O_RDWR), 0, 64 << 20)\n\
        except OSError as error: print(error, file=sys.stderr); os.abort()";
    assert_contains(
        &on_small_disk(&with_toy("", script), 2),
        &["UNKNOWN  the machine ran out of disk space"],
    );
}

#[apply(case)]
fn a_disk_that_others_fill_is_named() {
    let text = on_small_disk(&after_boot("fill(run + '/../foreign')"), 2);
    assert_contains(&text, &["UNKNOWN  the machine ran out of disk space"]);
}

#[apply(case)]
fn a_node_that_has_grown_is_not_blamed_for_what_others_have_taken() {
    let own = "[os.mkdir(str(number)) for number in range(500)]";
    let foreign = "[os.mkdir(f'{run}/../{number}') for number in range(9000)]";
    let text = on_small_disk(&after_boot(&format!("{own}; {foreign}")), 2);
    assert_contains(&text, &["UNKNOWN  the machine ran out of"]);
}

#[apply(case)]
fn a_node_that_fills_the_disk_itself_is_suspected_of_a_leak() {
    for leak in ["fill('leak')", "[os.mkdir(str(number)) for number in range(9000)]"] {
        assert_contains(&on_small_disk(&after_boot(leak), 2), &["look for a leak"]);
    }
}

#[apply(case)]
fn a_log_line_alone_proves_no_shortage() {
    let checkout = after_boot("raise OSError(28, 'No space left on device')");
    let text = run_command(1, checkout.program("sh", "-c").arg(TEST));
    assert_contains(&text, &["INVALID  node crashed"]);
}

#[apply(case)]
fn only_a_low_limit_on_open_files_explains_a_crash() {
    let checkout = after_boot("[os.dup(2) for _ in range(2000)]");
    let test = |status, limit: u32| {
        run_command(status, checkout.program("sh", "-c").arg(format!("ulimit -n {limit} && {TEST}")))
    };
    assert_contains(&test(2, 200), &["the machine ran out of open files"]);
    assert_eq!(checkout.events("shortage")[0]["nodes"][0], "n1");
    test(1, 1024);
    assert_eq!(checkout.violations("crashes"), ["node-crashed"]);
}

#[apply(case)]
fn a_logged_refusal_without_an_exit_is_no_shortage() {
    let checkout = after_boot("print('retries on: Too many open files', file=sys.stderr)");
    run_command(0, checkout.program("sh", "-c").arg(format!("ulimit -n 200 && {TEST}")));
    assert!(checkout.events("shortage").is_empty());
}

#[apply(case)]
fn a_series_names_the_crash_that_a_shortage_has_excused() {
    let checkout = after_boot("[os.dup(2) for _ in range(2000)]");
    let command = format!("ulimit -n 200 && {TEST} --mode real-time --runs 2 --recovery-limit 1s");
    let text = run_command(2, checkout.program("sh", "-c").arg(command));
    assert_contains(&text, &["excused", "n1 crashed or exited"]);
}

#[apply(case)]
fn a_full_disk_fails_the_next_night_only_if_a_node_has_filled_it() {
    require(Needs::Packets);
    require_program("unshare");
    for (path, status) in [("run + '/../../../../../foreign'", 0), ("'leak'", 2)] {
        let checkout = after_boot(&format!("os.path.exists(run + '/../../../../../first') and fill({path})"));
        checkout.write_suite("system = 'mine.toml', nodes = 1, faults = 'none', time-limit = 2, rate = 20");
        let night = "harness nightly --runs 1 --jobs 1 --shrink-budget 0 --allow-programs --night";
        let script = format!(
            "mkdir results && mount -t tmpfs -o size=48m tmpfs results && touch results/first
            {night} 2027-01-01 && exit 99
            mount -o remount,size=200m results && rm results/first && {night} 2027-01-02"
        );
        run_command(status, checkout.program("unshare", "--map-root-user --mount sh -c").arg(script));
    }
}
