//! A user's own generator and checker, systems that have no register, and nodes from images.

use test_runner::{Needs, require};

use super::Checkout;

const TICKETS: &str =
    "test --system tickets.toml --nodes 1 --concurrency 2 --seed 1 --scenario ./restart.toml";

fn with_tickets(name: &str) -> Checkout {
    let checkout = Checkout::new(name);
    let steps = r"until 10 answers\nkill n1\nuntil injected\nheal\nuntil 10 answers";
    checkout.write("restart.toml", &format!("[restart]\nnodes = [1]\nsteps = \"{steps}\""));
    checkout
}

#[apply(case)]
fn an_own_checker_finds_a_bug_that_is_replayed_in_another_checkout() {
    let checkout = with_tickets("workload-bug");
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

    let other = with_tickets("workload-bug-elsewhere");
    other.run(1, &format!("explain {saved}"));
    assert!(
        other.run(1, &format!("replay {saved} --allow-programs --runs 1")).contains("ticket given twice")
    );
}

/// The other tests rely on `tickets.py` being correct wherever a kill hits it, but hit this place only by chance.
#[apply(case)]
fn the_correct_dispenser_survives_a_kill_in_the_middle_of_a_write() {
    let checkout = with_tickets("workload-torn");
    let before_start = "def serve(address, node, variant):";
    let half_written = "\n    if not os.path.islink('new'): os.symlink('0', 'new')";
    checkout.edit("tickets.py", before_start, &format!("{before_start}{half_written}"));
    checkout.run(0, TICKETS);
}

#[apply(case)]
fn a_checker_that_crashes_hangs_or_checks_nothing_gives_unknown() {
    let checkout = with_tickets("workload-broken-checker");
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
    let checkout = with_tickets("workload-broken-generator");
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
    let checkout = with_tickets("workload-killed");
    // The first check kills its run.
    let kill =
        "if not os.path.exists('once'): open('once', 'w'); os.kill(os.getppid(), 9); return\n    first = {}";
    checkout.edit("tickets.py", "first = {}", kill);
    let text = checkout.run(1, &format!("{TICKETS} --param variant=bug --runs 1 --mode real-time --speed 1"));
    assert!(text.contains("ticket given twice"), "{text}");
}

#[apply(case)]
fn redis_clients_follow_moved() {
    let checkout = Checkout::new("redis-moved");
    checkout.run(0, "test --system moved.toml --nodes 3 --faults none --time-limit 2 --rate 30 --seed 1");
    assert!(checkout.events("invoke").iter().any(|event| event["node"] == "n3" && event["f"] == "write"));
    assert!(checkout.events("fail").is_empty());
}

/// Returns a checkout with the files of `image.py`, the ID of its image, and the path of its upper layer in the layout.
/// `change` is the argument of that script.
fn with_image(name: &str, change: &str) -> (Checkout, String, String) {
    require(Needs::Disks);
    test_runner::require_program("ldd");
    let checkout = Checkout::new(name);
    let made = std::process::Command::new("python3")
        .args(["image.py", change])
        .current_dir(checkout.path(""))
        .output();
    let printed = String::from_utf8(made.expect("it starts").stdout).expect("text");
    let (id, layer) = printed.trim().split_once(' ').expect("the script has ended");
    let steps = r"until 10 answers\npower-loss all\nuntil injected";
    checkout.write("power.toml", &format!("[power]\nnodes = [1]\nsteps = \"{steps}\""));
    (checkout, id.to_owned(), format!("layout/blobs/{layer}"))
}

const IMAGE: &str = "test --system image.toml --nodes 1 --seed 1 --scenario ./power.toml";

#[apply(case)]
fn a_node_runs_as_its_image_says_with_its_volume_on_the_faulty_disk() {
    let (checkout, id, _) = with_image("image-runs", "");
    for (options, arguments) in [("", "usual"), ("--binary image.tar", "n1")] {
        let text = checkout.run(0, &format!("{IMAGE} {options}"));
        // A system that can only write is accepted, and the verdict says what that leaves out.
        assert!(text.contains("Not checked") && !text.contains("linearizable ("), "{text}");
        let log = checkout.read("results/latest/nodes/n1/stdout.log");
        assert!(
            log.contains(&format!("started as 77:78 in /work with red square, {arguments} and /del*")),
            "{log}"
        );
        assert!(checkout.read("results/latest/nodes/n1/steps.log").contains("a step has read unsynced"));
        assert!(checkout.events("fault")[0].to_string().contains("data/file"));
        assert!(checkout.read("results/latest/plan.json").contains(&id));
        checkout.write(
            "image.toml",
            &checkout.read("image.toml").replace("env.SHAPE", "command = ['{node}'], env.SHAPE"),
        );
    }
}

#[apply(case)]
fn a_damaged_image_is_refused() {
    let (checkout, _, layer) = with_image("image-damaged", "");
    let damage = |name: &str, text: &[u8]| {
        let mut bytes = std::fs::read(checkout.path(name)).expect("it exists");
        let at = bytes.windows(text.len()).position(|window| window == text).expect("it has the text");
        bytes[at] ^= 1;
        std::fs::write(checkout.path(name), bytes).expect("it is ours");
    };
    damage(&layer, &[0x8b]);
    damage("image.tar", b"echo unsynced");
    for options in ["", "--binary image.tar"] {
        let text = checkout.run(254, &format!("{IMAGE} {options}"));
        assert!(text.contains("is damaged"), "{text}");
    }
}

/// Runs the image with a cache of its own and this limit on its size, requires the exit status, and returns the standard error.
#[track_caller]
fn run_image(checkout: &Checkout, status: i32, options: &str, limit_mib: &str) -> String {
    let mut command = checkout.command(&format!("{IMAGE} {options}"));
    command.env("HARNESS_CACHE", checkout.path("cache")).env("HARNESS_IMAGE_LIMIT_MIB", limit_mib);
    let output = command.output().expect("the harness starts");
    assert_eq!(output.status.code(), Some(status), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[apply(case)]
fn a_layer_may_have_many_zstd_frames() {
    let (checkout, ..) = with_image("image-frames", "compress = zstd_frames");
    run_image(&checkout, 0, "", "100");
}

#[apply(case)]
fn an_image_whose_layers_together_exceed_the_limit_is_refused() {
    let (checkout, ..) = with_image("image-large", "base = upper = {'zeros': bytes(600_000)}");
    for options in ["", "--binary image.tar"] {
        let text = run_image(&checkout, 254, options, "1");
        assert!(text.contains("HARNESS_IMAGE_LIMIT_MIB"), "{text}");
    }
    for entry in std::fs::read_dir(checkout.path("cache/images")).expect("it has the locks") {
        assert!(entry.expect("an entry").path().is_file());
    }
}

#[apply(case)]
#[ignore = "second tier"]
fn an_image_with_the_index_of_another_does_not_take_its_place_in_the_cache() {
    let (good, ..) = with_image("image-good", "");
    let (bad, ..) = with_image("image-bad", "upper['start'] = b'exit 1'");
    let mut extract = std::process::Command::new("tar");
    extract.args(["-xf", "image.tar", "-C", "layout"]).current_dir(bad.path(""));
    assert!(extract.status().expect("it starts").success());
    bad.write("layout/index.json", &good.read("layout/index.json"));
    run_image(&good, 255, &format!("--binary {}", bad.path("layout").display()), "100");
    run_image(&good, 0, "", "100");
}

#[apply(case)]
#[ignore = "second tier"]
fn the_start_of_a_node_changes_nothing_outside_its_image() {
    use std::os::unix::fs::MetadataExt;

    for (status, change) in [
        (0, "upper['etc/hosts'] = f'/.host{os.getcwd()}/made'"),
        (255, "upper['volume'] = f'{os.getcwd()}/made'"),
        (255, "settings['WorkingDir'] = f'{os.getcwd()}/made'"),
        (0, "settings['User'] = '0'; upper[f'{os.getcwd()}/layout'] = 77"),
    ] {
        let (checkout, ..) = with_image("image-outside", change);
        // With this placeholder, the checkout is mounted in the container.
        checkout.write("image.toml", &checkout.read("image.toml").replace("square", "{here}"));
        run_image(&checkout, status, "", "100");
        assert!(!checkout.path("made").exists(), "{change}");
        assert_ne!(checkout.path("layout").metadata().expect("it exists").uid(), 77);
    }
}
