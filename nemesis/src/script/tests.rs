//! Tests of the edits of a script.

use rand::RngExt;

use super::*;

fn script(text: &str) -> Script {
    Script::new("", text.split("; ").map(|line| line.parse().expect(line)))
}

#[test]
fn each_heal_keeps_its_own_faults_when_scripts_are_joined() {
    let mut joined = Script::default();
    joined.insert(0, script("pause n1; heal; partition n2; heal 2; wait 1ms"));
    let inserted = joined.insert(0, script("kill n3; heal; pause n2"));
    joined.insert_heal(joined.len(), inserted.faults);

    let expected = "kill n3; heal 1; pause n2; pause n1; heal 3; partition n2; heal 4; wait 1ms; heal 2";
    assert_eq!(joined, script(expected));
}

#[test]
fn the_heal_of_a_removed_fault_does_not_become_a_heal_of_all() {
    let mut edited = script("pause n1; kill n2; heal 1; wait 1ms; heal 1 2; heal");
    edited.remove(0..1);
    assert_eq!(edited, script("kill n2; wait 1ms; heal 1; heal"));
}

#[test]
fn a_heal_that_was_made_explicit_leaves_an_inserted_fault_alone() {
    let mut edited = script("heal; partition n3; heal; kill n1; heal");
    edited.make_heals_explicit(0..3);
    edited.insert(0, script("pause n2"));
    assert_eq!(edited, script("pause n2; partition n3; heal 2; kill n1; heal"));
}

#[test]
fn only_the_waits_of_a_restart_concern_a_single_fault() {
    let waits = script(
        "pause n2; until injected within 1s; kill n1; until injected within 1s; heal 2; until healed within 1s",
    );
    let awaited: Vec<_> = [1, 3, 5].map(|position| waits.awaited_fault(position)).into();
    assert_eq!(awaited, [None, Some(FaultId(2)), Some(FaultId(2))]);
}

/// Each fault has a node of its own, and the origin of its heal names that node.
#[test]
fn heals_and_origins_survive_random_edits_and_a_stored_plan() {
    let rng = &mut crate::Rng::new(1, 0);
    for _ in 0..200 {
        let mut edited = Script::default();
        for node in 1..10 {
            let origin = Origin { text: format!("n{node}"), ..Origin::default() };
            let mut pair = Script::default();
            pair.push_from(format!("kill n{node}").parse().unwrap(), origin.clone());
            pair.push_from(Instruction::Heal([].into()), origin);
            edited.insert(rng.random_range(0..=edited.len()), pair);

            let start = rng.random_range(0..edited.len());
            edited.remove(start..start + rng.random_range(0..2));
        }

        let stored: Script = serde_json::from_value(serde_json::json!(edited)).unwrap();
        assert_eq!(stored, edited);
        for (positions, origin) in stored.written_lines() {
            let target = match &stored[positions.start] {
                Instruction::Heal(healed) => {
                    &stored.in_force(positions.start)[healed.first().unwrap()].target
                }
                other => &other.injection().unwrap().target,
            };
            assert_eq!(target.to_string(), origin.text);
        }
    }
}
