//! What real runtimes print when a program crashes, and what a report makes of it.

use nemesis::faults::Needs;
use test_runner::{require, require_program};

use crate::support::{Checkout, STEPPED_ALONE, assert_contains, require_exactness, run_command, with_toy};

/// A program that has a bug in its line 3.
struct Crashing {
    /// The runtime or the compiler.
    tool: &'static str,
    file: &'static str,
    source: &'static str,
    /// The arguments with which the tool builds `./crashing`; empty if it runs the file itself.
    build: &'static str,
    /// Parts of the message and of the place.
    expected: [&'static str; 2],
}

const PROGRAMS: [Crashing; 6] = [
    Crashing {
        tool: "python3",
        file: "raft.py",
        source: "def apply(log):\n\n    log[7]\napply({})",
        build: "",
        expected: ["KeyError: 7", "raft.py in apply (line 3)"],
    },
    Crashing {
        tool: "cc",
        file: "raft.c",
        source: "#include <assert.h>\nint main(int commit, char **_) {\n  assert(commit > 7);\n}",
        build: "raft.c -o crashing",
        expected: ["commit > 7", "raft.c:3"],
    },
    Crashing {
        tool: "rustc",
        file: "raft.rs",
        source: "fn main() {\n\n    panic!(\"no entry 7\");\n}",
        build: "raft.rs -o crashing",
        expected: ["no entry 7", "raft.rs:3"],
    },
    Crashing {
        tool: "go",
        file: "raft.go",
        source: "package main\nfunc main() {\n  panic(\"no entry 7\")\n}",
        build: "build -o crashing raft.go",
        expected: ["panic: no entry 7", "raft.go:3"],
    },
    Crashing {
        tool: "node",
        file: "raft.js",
        source: "const log = {};\nsetTimeout(() => {\n  log.rewirte(7);\n});",
        build: "",
        expected: ["TypeError: log.rewirte is not a function", "raft.js:3"],
    },
    Crashing {
        tool: "java",
        file: "Raft.java",
        source: "class Raft { public static void main(String[] log) {\n\n  log[7].length();\n} }",
        build: "",
        expected: ["java.lang.ArrayIndexOutOfBoundsException", "Raft.java:3"],
    },
];

/// The node serves for a second, and then replaces itself by the program.
fn assert_is_a_crash(tool: &str) {
    let Crashing { file, source, build, expected, .. } =
        PROGRAMS.iter().find(|program| program.tool == tool).expect(tool);
    require(Needs::Steps);
    let command = if build.is_empty() {
        format!("os.execvp('{tool}', ['{tool}', sys.path[0] + '/{file}'])")
    } else {
        "os.execv(sys.path[0] + '/crashing', ['crashing'])".to_owned()
    };
    let checkout = with_toy("", &format!("threading.Timer(1, lambda: {command}).start()"));
    checkout.write(file, source);
    if !build.is_empty() {
        run_command(0, &mut checkout.program(tool, build));
    }
    checkout.run(1, STEPPED_ALONE);
    assert_contains(&checkout.finding("crashes")["summary"].to_string(), expected);
}

#[apply(case)]
#[each(["python3", "cc", "rustc"])]
fn a_crash_has_its_message_and_line(tool: &str) {
    require_program(tool);
    assert_is_a_crash(tool);
}

#[apply(case)]
#[each(["go", "node", "java"])]
fn a_crash_in_a_further_language_has_its_message_and_line(tool: &str) {
    assert_is_a_crash(tool);
}

#[apply(case)]
fn a_crash_in_a_stepped_run_names_the_real_file() {
    require(Needs::Steps);
    let checkout = with_toy("", "threading.Timer(1, lambda: {}[7]).start()");
    checkout.run(1, STEPPED_ALONE);
    let file = checkout.path("mine.py");
    assert_contains(&checkout.finding("crashes")["summary"].to_string(), &[&file.to_string_lossy()]);
}

/// Node.js seeds its random numbers from the addresses on its heap, which depend on the path of its script.
#[apply(case)]
fn node_js_draws_the_same_numbers_in_every_checkout() {
    require_exactness();
    require_program("node");
    let checkout = Checkout::new();
    let script = "console.log(Math.random());
        const values = new Map();
        require('http').createServer((request, response) => {
          const [, key, value] = request.url.split('/');
          if (value) values.set(key, value);
          response.writeHead(values.has(key) ? 200 : 404).end(value ? '' : values.get(key));
        }).listen(8080);";
    let description = "name = 'mine'\nabout = ''\nnode.command = ['node', '{here}/kv.js']\n\
        client.http-kv = { port = 8080, write = 'PUT /{key}/{value}' }";
    let other = "a-checkout-with-a-much-longer-name";
    for directory in [".", other] {
        checkout.write(&format!("{directory}/kv.js"), script);
        checkout.write(&format!("{directory}/mine.toml"), description);
    }
    checkout.run(0, STEPPED_ALONE);
    let text = checkout.run(0, &format!("replay --system {other}/mine.toml --runs 1"));
    assert_contains(&text, &["the same run as the record", "identical stdout and stderr"]);
}
