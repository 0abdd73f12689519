//! Lines of a scenario that stand for several others. The parser expands them, so plans, stories and shrunk
//! scenarios have only the plain lines.

/// Holds all messages, lets the requests on their way arrive, makes n1 the leader, and gives all nodes the
/// same log.
const OPENING: [&str; 7] =
    ["hold all", "wait 0.1", "deliver all", "elect n1", "deliver all", "write 1 at n1", "deliver all"];

/// Returns the lines for which `line` stands; `None` if it is no shorthand. `faults` is the number of faults
/// before it.
///
/// # Errors
///
/// Fails with the forms of a shorthand if `line` only begins like one.
pub(super) fn expand(line: &str, faults: usize) -> Result<Option<Vec<String>>, &'static str> {
    let words: Vec<_> = line.split_whitespace().collect();
    let (optional, rest) = match &words[..] {
        ["optional", rest @ ..] => ("optional ", rest),
        all => ("", all),
    };

    match (optional, rest) {
        (_, [_, "=", "restart" | "opening", ..]) => Err("`restart` and `opening` cannot have a label"),
        // Both words can be labels themselves.
        (_, [_, "=", ..]) => Ok(None),
        ("", ["opening"]) => Ok(Some(OPENING.map(str::to_owned).into())),
        ("", ["opening", "synced"]) => {
            let mut lines = OPENING.map(str::to_owned).to_vec();
            // The files of the first boot are no part of a test: etcd, for one, does not sync the directory
            // that holds its new data.
            lines.insert(2, "sync at all".to_owned());
            Ok(Some(lines))
        }
        (_, ["opening", ..]) => Err("write `opening` or `opening synced`"),
        (_, ["restart", target]) => Ok(Some(restart(format!("{optional}kill {target}"), faults + 1))),
        (_, ["restart", target, "by", fault]) => {
            Ok(Some(restart(format!("{optional}{fault} {target}"), faults + 1)))
        }
        (_, ["restart", ..]) => Err("write `restart TARGET` or `restart TARGET by FAULT`"),
        _ => Ok(None),
    }
}

/// The lines of a restart by the fault with this `number`. The last one lets the node open its ports.
fn restart(fault: String, number: usize) -> Vec<String> {
    let heal = format!("heal {number}");
    vec![fault, "until injected".to_owned(), heal, "until healed".to_owned(), "wait 0.05".to_owned()]
}
