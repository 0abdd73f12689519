//! Starts the nodes of a plan as plain processes, each on its own loopback address, without the sandbox and
//! its network switch.

use std::error::Error;
use std::fs::File;
use std::net::Ipv4Addr;
use std::process::{Child, Command, Stdio};

use evidence::history::NodeId;
use harness::plan::{Plan, RandomStream};
use harness::results::run_dir::RunDir;
use rand::{Rng, SeedableRng};
use rand_pcg::Pcg64Mcg;
use systems::NodeSpec;

/// The running nodes. They are killed when this value is dropped.
pub(crate) struct Loopback {
    /// The specifications of the nodes.
    pub specs: Vec<NodeSpec>,
    nodes: Vec<Child>,
}

impl Loopback {
    /// Starts every node of a plan on `127.0.SUBNET.NUMBER`.
    pub(crate) fn start(plan: &Plan, run: &RunDir, subnet: u8) -> Result<Self, Box<dyn Error>> {
        let members = (1..=plan.nodes)
            .map(|number| {
                (NodeId(number), Ipv4Addr::new(127, 0, subnet, u8::try_from(number).expect("few nodes")))
            })
            .collect::<Vec<_>>();
        // Use the same seeds as in the sandbox.
        let mut seeds = Pcg64Mcg::seed_from_u64(plan.seed_of(RandomStream::Nodes));
        let specs = members.iter().map(|&(id, _)| NodeSpec {
            program: plan.program.clone(),
            seed: seeds.next_u64(),
            settings: plan.settings.clone(),
            ..NodeSpec::new(id, members.clone(), &run.node(id))
        });
        let mut started = Self { specs: specs.collect(), nodes: Vec::new() };
        let system = plan.system();
        for spec in &started.specs {
            for (_, mut command) in system.launch(spec)? {
                // A separate program of raft-kv has the options of the subcommand.
                if let ("raft-kv", Some(program)) = (plan.system.as_str(), &plan.program) {
                    let subcommand = std::mem::replace(&mut command, Command::new(&program.path));
                    command.args(subcommand.get_args().skip(1));
                }
                let stdout = File::create(spec.stdout())?;
                let stderr = File::create(spec.stderr())?;
                command.stdin(Stdio::null()).stdout(stdout).stderr(stderr);
                started.nodes.push(command.spawn()?);
            }
        }
        Ok(started)
    }
}

impl Drop for Loopback {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            // An error means that the node has already ended.
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}
