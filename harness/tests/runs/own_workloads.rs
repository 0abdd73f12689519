//! A user's own generator and checker, for a system that has no register.

use crate::support::Checkout;

const TICKETS: &str = "test --system tickets.toml --nodes 1 --concurrency 2 --seed 1 --scenario ./steps.toml";

fn with_tickets() -> Checkout {
    let checkout = Checkout::with_python();
    checkout.write_steps(1, "until 10 answers; kill n1; until injected; heal; until 10 answers");
    checkout
}

#[apply(case)]
fn an_own_checker_finds_a_bug_that_is_replayed_in_another_checkout() {
    let checkout = with_tickets();
    let text = checkout.run(0, TICKETS);
    assert!(
        text.contains("your own checker (") && text.contains("service resumes after the faults"),
        "{text}"
    );
    assert!(
        checkout.events("invoke").iter().any(|event| event["f"] == "take" && event["value"]["seed"].is_u64())
    );

    let text = checkout.run(1, &format!("{TICKETS} --param variant=bug"));
    assert!(
        ["ticket given twice", "check: workload)", "Number 1"].iter().all(|part| text.contains(part)),
        "{text}"
    );
    assert!(checkout.read("results/latest/report.html").contains("ticket given twice"));
    checkout.run(0, "report results/latest --save twice");
    let saved = checkout.path("results/saved/twice").display().to_string();

    let other = with_tickets();
    other.run(1, &format!("explain {saved}"));
    assert!(
        other.run(1, &format!("replay {saved} --allow-programs --runs 1")).contains("ticket given twice")
    );
}

/// The other tests rely on `tickets.py` being correct wherever a kill hits it, but hit this place only by
/// chance.
#[apply(case)]
fn the_correct_dispenser_survives_a_kill_in_the_middle_of_a_write() {
    let checkout = with_tickets();
    let before_start = "def serve(address, node, variant):";
    let half_written = "\n    if not os.path.islink('new'): os.symlink('0', 'new')";
    checkout.edit("tickets.py", before_start, &format!("{before_start}{half_written}"));
    checkout.run(0, TICKETS);
}

#[apply(case)]
fn a_checker_that_crashes_hangs_or_checks_nothing_gives_unknown() {
    let checkout = with_tickets();
    checkout.run(0, TICKETS);
    let script = checkout.read("tickets.py");
    let description = checkout.read("tickets.toml");
    checkout.edit("tickets.toml", "[workload]", "[workload]\ncheck_limit_s = 1");
    // The description has changed, so it is no longer the one to which the user has agreed.
    assert!(checkout.run(254, "check results/latest").contains("workload.check runs python3"));
    for (line, expected) in [
        ("print('half done', file=sys.stderr, flush=True); os.system('sleep 999')", "did not end within"),
        ("1 / 0", "ZeroDivisionError"),
        ("return", "has checked nothing"),
    ] {
        checkout.write("tickets.py", &script.replace("first = {}", line));
        let text = checkout.run(2, "check results/latest --allow-programs");
        assert!(text.contains(expected), "{text}");
        checkout.write("tickets.toml", &description);
    }
    assert!(checkout.read("results/latest/checker.earlier.json").contains("tickets"));
}

#[apply(case)]
fn a_generator_that_fails_ends_the_run_with_its_output() {
    let checkout = with_tickets();
    let script = checkout.read("tickets.py");
    for (from, to, expected) in [
        (", final=True", "", "the first operation"),
        ("while True: say(f=", "sys.exit('out of ideas'); say(f=", "out of ideas"),
        (", writes=True", ", writes=False", "but must also write"),
        (r#"int(os.environ["HARNESS_SEED"])"#, "2 ** 100", "beyond 64 bits"),
    ] {
        checkout.write("tickets.py", &script.replace(from, to));
        let text = checkout.run(254, TICKETS);
        assert!(text.contains("workload.generate") && text.contains(expected), "{text}");
    }
}

#[apply(case)]
fn a_run_that_is_killed_before_its_verdict_is_checked_by_the_series() {
    let checkout = with_tickets();
    // The first check kills its run.
    let kill =
        "if not os.path.exists('once'): open('once', 'w'); os.kill(os.getppid(), 9); return\n    first = {}";
    checkout.edit("tickets.py", "first = {}", kill);
    let text = checkout.run(1, &format!("{TICKETS} --param variant=bug --runs 1 --mode real-time"));
    assert!(text.contains("ticket given twice"), "{text}");
}
