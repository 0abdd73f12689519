package main

import (
	"encoding/binary"
	"encoding/json"
	"net/http"
	"slices"
	"sync"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// node drives the library, which does no I/O itself. One goroutine, run, owns all fields except
// calls, waiters and store; other goroutines send it functions through calls.
type node struct {
	options
	calls   chan func()
	waiters sync.Map // request ID -> chan reply
	store   *store

	raft          *raft.RawNode
	disk          *disk
	transport     *transport
	membership    map[uint64]member
	confState     *raftpb.ConfState
	applied       uint64
	snapshotIndex uint64
	reads         []raft.ReadState // confirmed by a quorum, waiting for their index to be applied
}

// A proposal is the contents of a log entry. Request identifies the client request that awaits it.
type proposal struct {
	Request uint64
	Command command `json:",omitzero"`
	Address string  `json:",omitempty"` // of a new learner
}

type reply struct {
	outcome outcome
	err     error
}

func startNode(o options) (*node, error) {
	n := &node{options: o, calls: make(chan func(), 1024), store: &store{state: emptyState()}, disk: openDisk(o)}
	n.transport = newTransport(n)
	snapshot, err := n.disk.memory.Snapshot()
	if err != nil {
		return nil, err
	}
	n.load(snapshot)
	n.raft, err = raft.NewRawNode(&raft.Config{
		ID:                        o.id,
		HeartbeatTick:             1,
		ElectionTick:              int(o.election / o.heartbeat),
		Storage:                   n.disk.memory,
		Applied:                   n.applied,
		MaxSizePerMsg:             o.batch,
		MaxInflightMsgs:           o.inflight,
		MaxUncommittedEntriesSize: 1 << 26,
		PreVote:                   o.preVote,
		CheckQuorum:               true,
		StepDownOnRemoval:         true,
		// A forwarded proposal can be lost without notice. A redirect is a definite answer.
		DisableProposalForwarding: true,
	})
	if err != nil {
		return nil, err
	}
	go n.transport.serve()
	go n.run()
	return n, nil
}

func (n *node) run() {
	ticks := time.Tick(n.heartbeat)
	for {
		for n.raft.HasReady() {
			n.handle(n.raft.Ready())
		}
		select {
		case <-ticks:
			n.raft.Tick()
		case call := <-n.calls:
			call()
			// Calls that arrived during the last fsync share the next one.
			for range len(n.calls) {
				(<-n.calls)()
			}
		}
	}
}

func (n *node) step(message *raftpb.Message) {
	// A leader that has missed the removal of this node remembers the log that it had before its
	// disk was emptied. The library panics on a commit index beyond the log.
	if message.GetType() == raftpb.MsgHeartbeat && message.GetCommit() > 0 && n.disk.lastIndex() == 0 {
		return
	}
	// Step fails for messages that must be ignored, such as responses from removed members.
	_ = n.raft.Step(message)
}

func (n *node) handle(ready raft.Ready) {
	// Votes and entries must be durable before any message announces them.
	n.disk.save(ready)
	n.load(ready.Snapshot)
	for _, message := range ready.Messages {
		n.transport.send(message)
	}
	for _, entry := range ready.CommittedEntries {
		n.apply(entry)
	}
	n.reads = slices.DeleteFunc(append(n.reads, ready.ReadStates...), func(read raft.ReadState) bool {
		if read.Index > n.applied {
			return false
		}
		n.answer(binary.BigEndian.Uint64(read.RequestCtx), reply{})
		return true
	})
	n.raft.Advance(ready)
	if n.applied-n.snapshotIndex >= n.snapshotEntries {
		n.takeSnapshot()
	}
}

func (n *node) apply(entry *raftpb.Entry) {
	n.applied = entry.GetIndex()
	var p proposal
	switch {
	case entry.GetType() == raftpb.EntryConfChange:
		change := &raftpb.ConfChange{}
		check(proto.Unmarshal(entry.Data, change))
		check(json.Unmarshal(change.Context, &p))
		err := n.changeMembership(change, p.Address)
		// A new member rejects a snapshot whose configuration does not contain it. The snapshot
		// also keeps a restarted node from campaigning with an older configuration.
		n.takeSnapshot()
		n.answer(p.Request, reply{err: err})
	case len(entry.Data) > 0: // a new leader appends an empty entry
		check(json.Unmarshal(entry.Data, &p))
		n.answer(p.Request, reply{outcome: n.store.apply(entry.GetIndex(), p.Command)})
	}
}

// changeMembership validates a change when it is applied, where all nodes reach the same decision.
func (n *node) changeMembership(change *raftpb.ConfChange, address string) error {
	id := change.GetNodeId()
	m, found := n.membership[id]
	switch change.GetType() {
	case raftpb.ConfChangeAddLearnerNode:
		if found && m.Address != address {
			return refusal{http.StatusConflict, "already a member with another address"}
		}
		if found {
			return nil // the library would demote a voter
		}
		n.membership[id] = member{ID: id, Address: address, Learner: true}
		n.transport.learn(id, address)
	case raftpb.ConfChangeAddNode:
		if !found {
			return refusal{http.StatusConflict, "not a member"}
		}
		n.membership[id] = member{ID: id, Address: m.Address}
	case raftpb.ConfChangeRemoveNode:
		if slices.Equal(n.confState.GetVoters(), []uint64{id}) {
			return refusal{http.StatusConflict, "the last voter cannot be removed"}
		}
		delete(n.membership, id)
	}
	n.confState = n.raft.ApplyConfChange(change)
	return nil
}

func (n *node) answer(request uint64, r reply) {
	if waiter, found := n.waiters.LoadAndDelete(request); found {
		waiter.(chan reply) <- r
	}
}

func (n *node) takeSnapshot() {
	if n.applied > n.snapshotIndex {
		n.disk.compact(n.applied, n.confState, encode(image{n.store.clone(), n.membership}), n.snapshotEntries/10)
		n.snapshotIndex = n.applied
	}
}

func (n *node) load(snapshot *raftpb.Snapshot) {
	if raft.IsEmptySnap(snapshot) {
		return
	}
	var contents image
	check(json.Unmarshal(snapshot.Data, &contents))
	n.store.replace(contents.State)
	n.membership, n.confState = contents.Members, snapshot.Metadata.ConfState
	n.applied, n.snapshotIndex = snapshot.Metadata.GetIndex(), snapshot.Metadata.GetIndex()
	for id, m := range n.membership {
		n.transport.learn(id, m.Address)
	}
}
