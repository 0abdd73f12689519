//! Nodes that run from container images.

use nemesis::faults::Needs;
use test_runner::{require, require_program};

use crate::support::{Checkout, run_command};

/// Returns a checkout with the files of `image.py`, the ID of its image, and the path of its upper layer in
/// the layout. `change` is the argument of that script.
fn with_image(change: &str) -> (Checkout, String, String) {
    require(Needs::Disks);
    if let Some(missing) = sandbox::net::doctor::probe(&test_runner::tun()).no_pivot_root {
        test_runner::ignore(&missing.reason);
    }
    require_program("ldd");
    let checkout = Checkout::with_python();
    let printed = run_command(0, checkout.program("python3", "image.py").arg(change));
    let (id, layer) = printed.trim().split_once(' ').expect("the script has ended");
    checkout.write_steps(1, "until 10 answers; power-loss all; until injected");
    (checkout, id.to_owned(), format!("layout/blobs/{layer}"))
}

const IMAGE: &str = "test --system image.toml --nodes 1 --seed 1 --scenario ./steps.toml";

#[apply(case)]
fn a_node_runs_as_its_image_says_with_its_volume_on_the_faulty_disk() {
    let (checkout, id, _) = with_image("");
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
    let (checkout, _, layer) = with_image("");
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

/// Runs the image with a cache of its own and this limit on its size, requires the exit status, and returns
/// the output.
#[track_caller]
fn run_image(checkout: &Checkout, status: i32, options: &str, limit_mib: &str) -> String {
    let mut command = checkout.command(&format!("{IMAGE} {options}"));
    command.env("HARNESS_IMAGE_LIMIT_MIB", limit_mib);
    run_command(status, &mut command)
}

#[apply(case)]
fn a_layer_may_have_many_zstd_frames() {
    let (checkout, ..) = with_image("compress = zstd_frames");
    run_image(&checkout, 0, "", "100");
}

#[apply(case)]
fn an_image_whose_layers_together_exceed_the_limit_is_refused() {
    let (checkout, ..) = with_image("base = upper = {'zeros': bytes(600_000)}");
    for options in ["", "--binary image.tar"] {
        let text = run_image(&checkout, 254, options, "1");
        assert!(text.contains("HARNESS_IMAGE_LIMIT_MIB"), "{text}");
    }
    for entry in std::fs::read_dir(checkout.path("cache/images")).expect("it has the locks") {
        assert!(entry.expect("an entry").path().is_file());
    }
}

#[apply(case)]
fn an_image_with_the_index_of_another_does_not_take_its_place_in_the_cache() {
    let (good, ..) = with_image("");
    let (bad, ..) = with_image("upper['start'] = b'exit 1'");
    run_command(0, &mut bad.program("tar", "-xf image.tar -C layout"));
    bad.write("layout/index.json", &good.read("layout/index.json"));
    run_image(&good, 255, &format!("--binary {}", bad.path("layout").display()), "100");
    run_image(&good, 0, "", "100");
}

#[apply(case)]
fn the_start_of_a_node_changes_nothing_outside_its_image() {
    use std::os::unix::fs::MetadataExt;

    for (status, change) in [
        (0, "upper['etc/hosts'] = f'/.host{os.getcwd()}/made'"),
        (255, "upper['volume'] = f'{os.getcwd()}/made'"),
        (255, "settings['WorkingDir'] = f'{os.getcwd()}/made'"),
        (0, "settings['User'] = '0'; upper[f'{os.getcwd()}/layout'] = 77"),
    ] {
        let (checkout, ..) = with_image(change);
        // With this placeholder, the checkout is mounted in the container.
        checkout.write("image.toml", &checkout.read("image.toml").replace("square", "{here}"));
        run_image(&checkout, status, "", "100");
        assert!(!checkout.path("made").exists(), "{change}");
        assert_ne!(checkout.path("layout").metadata().expect("it exists").uid(), 77);
    }
}

#[apply(case)]
fn a_new_volume_has_the_files_of_the_image_behind_a_link_above_the_root() {
    let change = "upper |= {'volume': '../../data', 'data': 77, 'data/seed': b'planted'}; \
        settings |= {'Entrypoint': [''], 'Cmd': ['sh', '/start']}; \
        upper['start'] = b'read -r seed < /volume/seed; echo $seed; ' + start";
    let (checkout, ..) = with_image(change);
    checkout.run(0, IMAGE);
    assert_eq!(checkout.read("results/latest/nodes/n1/stdout.log").matches("planted").count(), 2);
}
