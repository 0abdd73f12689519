//! Runs stateright's tester on the calls of one register, for the tests and for the package `checkers/peers`.

use checkers::linearizable::ModelCall;
use checkers::model::Register;
use stateright::semantics::{ConsistencyTester, LinearizabilityTester};

/// Returns true if stateright's tester finds the calls linearizable. The tester does not remember the states
/// that it has tried and recurses over the whole history, so it is suitable only for tiny histories.
pub fn stateright(calls: &[ModelCall<Register>]) -> bool {
    let mut events: Vec<(u64, bool, usize)> = Vec::new();
    for (position, call) in calls.iter().enumerate() {
        events.push((call.invoked, false, position));
        events.extend(call.returned.map(|returned| (returned, true, position)));
    }
    // If an invocation and a return have equal times, the invocation comes first, because calls with equal
    // times are concurrent.
    events.sort_unstable();
    let mut tester = LinearizabilityTester::new(Register::default());
    for (_, returns, position) in events {
        let call = &calls[position];
        // Give each operation its own thread in the tester. The verdict stays the same, because the times of
        // the calls already order the operations of each client.
        if !returns {
            tester.on_invoke(position, call.op.clone()).expect("each thread invokes once");
        } else if let Some(reply) = &call.ret {
            tester.on_return(position, reply.clone()).expect("each thread has invoked before it returns");
        }
    }
    tester.is_consistent()
}
