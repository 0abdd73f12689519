<?xml version="1.0" encoding="UTF-8"?>
<testsuites name="harness"><testsuite name="nightly" tests="1" failures="1" errors="0" skipped="0">
<testcase name="guided" classname="nightly" time="59.177"><failure message="failure: node crashed on n4 · partly shrunk · seen in 2 of 2 runs · open since 2027-01-01">failure: node crashed on n4 · partly shrunk · seen in 2 of 2 runs · open since 2027-01-01
node crashed: n4 died at 9.659 s with exit status 2: panic: failed to find local ID in cluster members at go.etcd.io/etcd/server/v3/etcdserver/api/membership.(*RaftCluster).IsLocalMemberLearner
harness replay node-crashed-0ce889
harness accept node-crashed-0ce889 REASON
harness close node-crashed-0ce889 REASON
harness shrink node-crashed-0ce889
At 8.4 s, the leader n2 had a faulty disk (disk-hang:path=*). The follower n4 was removed from the voters (remove-member:stay=removed). n4 won term 5. n2 stepped down and dropped its log entries from index 48. n4 crashed.
n4 is refused a vote by n2 at 9.337 s; is refused a PreVote by n2 at 9.330 s; refuses a PreVote to n1 at 9.269 s; restarts at 5.706 s; discards its Raft state at 5.706 s.
symptom: node-crashed: panic: failed to find local ID in cluster members at go.etcd.io/etcd/server/N/etcdserver/api/membership.(*RaftCluster).IsLocalMemberLearner
seed 20270101000000 of the shrunk scenario of guided</failure><system-out>options: --system etcd --scenario removing+power-loss,removing+kill,removing+stop,removing+restart-storm,removing+partition,removing+partition-refuse,removing+partition-one-way,removing+partition-deaf,removing+partition-island,removing+disk-crash,removing+pause,removing+disk-hang,removing+transfer-leadership,removing+remove-member,removing+defragment,removing+compact,removing+backup,removing+partition-chain,removing+partition-bridge,removing+partition-star,removing+constrained-election,removing+partition-clients
search: 7 of 22 combinations of phase and fault
faults that took effect: hold ×4 · kill ×1 · partition ×9 · partition-refuse ×1 · pause ×2 · remove-member ×9 · restart-storm ×1 · stop ×1 · transfer-leadership ×1
counters: answers ×1174 · campaigns ×17 · challenges ×5 · deposed_reads ×2 · exits ×21 · installed_snapshots ×7 · leader_changes ×17 · leader_losses ×7 · member_changes ×9 · quorum_losses ×7 · quorumless_campaigns ×4 · refused_pre_votes ×2 · snapshots ×20 · step_downs ×8 · successor_writes ×11 · successors ×7 · timeouts ×62 · transfers ×2 · truncations ×6 · two_leaders ×4 · votes ×43
observed: PreVote or campaign against a healthy leader ×5 · snapshot installation ×7 · failover with a request to the old leader ×7 · log truncation ×6 · overlap of an old and a new leader ×4
never observed: term with several candidates
runs by number of nodes: 3 ×1 · 4 ×1
runs by mode: real-time ×1 · stepped ×1
runs by workload: fresh-register ×1 · set ×1
runs by checker: availability ×1 · coverage ×2 · crashes ×2 · durable-votes ×2 · election-safety ×2 · elections ×2 · leader-append-only ×2 · leader-completeness ×2 · linearizable ×2 · log-matching ×1 · lost-writes ×2 · monotone ×2 · pre-vote ×2 · recovery ×2 · replication ×2 · same-configuration ×2 · same-states ×2 · stable-leader ×1
ignored: expected exit of a node ×8 · optional fault or wait that did not happen ×1
runs stopped early, without a failure until then: 1</system-out></testcase></testsuite></testsuites>
