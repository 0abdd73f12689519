<?xml version="1.0" encoding="UTF-8"?>
<testsuites name="harness"><testsuite name="nightly" tests="5" failures="0" errors="0" skipped="0">
<testcase name="guided" classname="nightly" time="27.188"><system-out>options: --system raft-kv
search: 7 of 445 combinations of phase and fault
faults that took effect: clock-rate ×1 · hold ×3 · kill ×2 · partition ×4 · power-loss ×3 · stop ×1
counters: answers ×335 · appends ×440 · campaigns ×14 · challenges ×2 · commits ×426 · deposed_reads ×1 · exits ×16 · leader_changes ×11 · leader_losses ×3 · member_changes ×16 · quorum_losses ×6 · quorumless_campaigns ×6 · restores ×9 · snapshots ×15 · step_downs ×5 · successor_writes ×2 · successors ×1 · timeouts ×33 · truncations ×2 · two_leaders ×1 · votes ×37
observed: PreVote or campaign against a healthy leader ×2 · failover with a request to the old leader ×1 · log truncation ×2 · overlap of an old and a new leader ×1
never observed: snapshot installation · term with several candidates
runs by number of nodes: 3 ×2
runs by mode: stepped ×2
runs by workload: fresh-register ×1 · unguarded-append ×1
runs by checker: at-most-once ×2 · availability ×1 · coverage ×2 · crashes ×2 · durable-commit ×2 · durable-votes ×2 · election-safety ×2 · elections ×2 · leader-append-only ×2 · leader-completeness ×2 · linearizable ×2 · log-matching ×2 · monotone ×2 · pre-vote ×2 · read-quorum ×1 · reads ×2 · recovery ×2 · replication ×2 · same-configuration ×2 · snapshot-matches-log ×2 · stable-leader ×2 · state-machine-safety ×2 · transactions ×1
runs stopped early, without a failure until then: 1
this search needs a higher --budget to try 39 phases: deposed, installing, following, voting, ahead, truncating, restarting, quiet, founding, campaigning, resuming, absent, transferring, removing, joining, learning, idle, outage, single, bursting, large, paired, figure-8, rounds, all-crash, rounds-among-snapshots, rounds-with-a-learner, answer-outlives-its-term, rival-changes, snapshot-before-a-lost-change, delay-while-installing, message-outlives-its-connection, voter-restarts-between-candidates, long-tail-campaigns, minority-removes-the-others, leader-restarts-at-once, pre-votes-one-by-one, old-term-meets-new-term, minority-keeps-asking
left out pause-clients: a client that is paused does not notice that its lease has expired; to inject it anyway, name it with --faults
left out bit-flip: a flipped bit in the last record of a log makes a node lose synced data; to inject it anyway, name it with --faults
left out wipe: a node that loses its votes but keeps its id may vote twice in a term; to inject it anyway, name it with --faults
left out lost-write: a node that loses synced data may lose a vote or an acknowledged entry; to inject it anyway, name it with --faults
left out backup: raft-kv has no backup procedure that the harness knows; add `actions.backup` to its description
left out compact: raft-kv has no compaction that the harness can request; add `actions.compact` to its description
left out defragment: raft-kv has no defragmentation that the harness can request; add `actions.defragment` to its description
left out change-version: raft-kv has only one version
left out backing-up: backup cannot be injected: raft-kv has no backup procedure that the harness knows; add `actions.backup` to its description
left out upgrading: change-version cannot be injected: raft-kv has only one version
left out compacting: compact cannot be injected: raft-kv has no compaction that the harness can request; add `actions.compact` to its description
left out bursting+corrupt-data: corrupt-data cannot be injected: it acts through the timers of TCP, which cannot be stepped; choose --mode real-time
left out defragmenting: defragment cannot be injected: raft-kv has no defragmentation that the harness can request; add `actions.defragment` to its description
left out lock, queue, work-queue: if the system supports such a workload, add `workload=NAME` to `defaults.vary` in its description</system-out></testcase>
<testcase name="crashes-and-partitions" classname="nightly" time="17.139"><system-out>options: --faults kill,pause,partition --time-limit 15s
faults that took effect: kill ×1 · partition ×1 · pause ×1
counters: answers ×2830 · appends ×3980 · campaigns ×3 · commits ×3965 · deposed_reads ×2 · exits ×1 · leader_changes ×3 · leader_losses ×3 · member_changes ×1 · refused_pre_votes ×1 · step_downs ×1 · successor_writes ×3 · successors ×3 · timeouts ×6 · truncations ×2 · two_leaders ×2 · votes ×12
observed: failover with a request to the old leader ×3 · log truncation ×2 · overlap of an old and a new leader ×2
never observed: PreVote or campaign against a healthy leader · snapshot installation · term with several candidates
runs by number of nodes: 5 ×1
runs by mode: real-time ×1
runs by workload: register ×1
runs by checker: at-most-once ×1 · availability ×1 · coverage ×1 · crashes ×1 · durable-commit ×1 · durable-votes ×1 · election-safety ×1 · elections ×1 · leader-append-only ×1 · leader-completeness ×1 · linearizable ×1 · log-matching ×1 · monotone ×1 · pre-vote ×1 · reads ×1 · recovery ×1 · same-configuration ×1 · state-machine-safety ×1</system-out></testcase>
<testcase name="pre-vote, pre-vote=on" classname="nightly" time="13.531"><system-out>options: --nodes 3 --pre-vote on --scenario returning-leader
faults that took effect: partition ×2
counters: answers ×2379 · appends ×2446 · campaigns ×2 · commits ×2411 · deposed_reads ×1 · leader_changes ×2 · leader_losses ×2 · step_downs ×2 · successor_writes ×2 · successors ×2 · timeouts ×4 · truncations ×2 · two_leaders ×1 · votes ×4
observed: failover with a request to the old leader ×2 · log truncation ×2 · overlap of an old and a new leader ×1
never observed: PreVote or campaign against a healthy leader · snapshot installation · term with several candidates
runs by number of nodes: 3 ×1
runs by mode: real-time ×1
runs by workload: register ×1
runs by checker: at-most-once ×1 · availability ×1 · bounds ×1 · coverage ×1 · crashes ×1 · durable-commit ×1 · durable-votes ×1 · election-safety ×1 · elections ×1 · leader-append-only ×1 · leader-completeness ×1 · linearizable ×1 · log-matching ×1 · monotone ×1 · pre-vote ×1 · reads ×1 · recovery ×1 · same-configuration ×1 · state-machine-safety ×1</system-out></testcase>
<testcase name="pre-vote, pre-vote=off" classname="nightly" time="12.754"><system-out>options: --nodes 3 --pre-vote off --scenario returning-leader
faults that took effect: partition ×2
counters: answers ×2324 · appends ×2335 · campaigns ×2 · commits ×2289 · deposed_reads ×2 · leader_changes ×2 · leader_losses ×2 · step_downs ×2 · successor_writes ×2 · successors ×2 · timeouts ×2 · truncations ×2 · two_leaders ×2 · votes ×4
observed: failover with a request to the old leader ×2 · log truncation ×2 · overlap of an old and a new leader ×2
never observed: PreVote or campaign against a healthy leader · snapshot installation · term with several candidates
runs by number of nodes: 3 ×1
runs by mode: real-time ×1
runs by workload: register ×1
runs by checker: at-most-once ×1 · availability ×1 · bounds ×1 · coverage ×1 · crashes ×1 · durable-commit ×1 · durable-votes ×1 · election-safety ×1 · elections ×1 · leader-append-only ×1 · leader-completeness ×1 · linearizable ×1 · log-matching ×1 · monotone ×1 · reads ×1 · recovery ×1 · same-configuration ×1 · state-machine-safety ×1</system-out></testcase>
<testcase name="self-test" classname="nightly" time="18.674"><system-out>options: --bug forget-vote --faults kill --time-limit 15s
faults that took effect: kill ×3
counters: answers ×2117 · appends ×3065 · campaigns ×3 · commits ×3036 · exits ×7 · leader_changes ×3 · leader_losses ×2 · member_changes ×7 · quorum_losses ×1 · successor_writes ×2 · successors ×2 · timeouts ×6 · truncations ×1 · votes ×12
observed: failover with a request to the old leader ×2 · log truncation ×1
never observed: PreVote or campaign against a healthy leader · snapshot installation · term with several candidates · overlap of an old and a new leader
runs by number of nodes: 5 ×1
runs by mode: real-time ×1
runs by workload: register ×1
runs by checker: at-most-once ×1 · availability ×1 · coverage ×1 · crashes ×1 · durable-commit ×1 · durable-votes ×1 · election-safety ×1 · elections ×1 · leader-append-only ×1 · leader-completeness ×1 · linearizable ×1 · log-matching ×1 · monotone ×1 · pre-vote ×1 · reads ×1 · recovery ×1 · same-configuration ×1 · state-machine-safety ×1</system-out></testcase></testsuite></testsuites>
