package main

// The operations of the HTTP API. They run on the goroutines of the HTTP server.

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

func (n *node) write(ctx context.Context, c command) (outcome, error) {
	return n.submit(ctx, func(request uint64) error {
		return n.raft.Propose(encode(proposal{Request: request, Command: c}))
	})
}

// linearize returns when the store contains every write that was acknowledged before the call.
func (n *node) linearize(ctx context.Context) error {
	_, err := n.submit(ctx, func(request uint64) error {
		n.raft.ReadIndex(binary.BigEndian.AppendUint64(nil, request))
		return nil
	})
	return err
}

func (n *node) status(ctx context.Context) (status, error) {
	return call(ctx, n, func() status {
		return status{Commit: n.disk.hardState.GetCommit(), Applied: n.applied, Last: n.disk.lastIndex()}
	})
}

func (n *node) members(ctx context.Context) ([]member, error) {
	return call(ctx, n, func() []member {
		members := []member{}
		for _, id := range slices.Sorted(maps.Keys(n.membership)) {
			members = append(members, n.membership[id])
		}
		return members
	})
}

func (n *node) addLearner(ctx context.Context, id uint64, address string) error {
	return n.proposeChange(ctx, raftpb.ConfChangeAddLearnerNode, id, address)
}

func (n *node) promote(ctx context.Context, id uint64) error {
	return n.proposeChange(ctx, raftpb.ConfChangeAddNode, id, "")
}

func (n *node) remove(ctx context.Context, id uint64) error {
	return n.proposeChange(ctx, raftpb.ConfChangeRemoveNode, id, "")
}

// proposeChange times out if another change is pending, because the library then appends an empty
// entry instead and reports no error.
func (n *node) proposeChange(ctx context.Context, kind raftpb.ConfChangeType, id uint64, address string) error {
	_, err := n.submit(ctx, func(request uint64) error {
		p := proposal{Request: request, Address: address}
		return n.raft.ProposeConfChange(&raftpb.ConfChange{Type: &kind, NodeId: &id, Context: encode(p)})
	})
	return err
}

func (n *node) transfer(ctx context.Context, id uint64) error {
	if id == n.id {
		return n.linearize(ctx)
	}
	_, err := n.submit(ctx, func(request uint64) error {
		if !slices.Contains(n.confState.GetVoters(), id) {
			return refusal{http.StatusConflict, "not a voter"}
		}
		n.raft.TransferLeader(id)
		n.answer(request, reply{})
		return nil
	})
	// The library does not report the result of a transfer.
	for err == nil {
		var leader uint64
		if leader, err = call(ctx, n, func() uint64 { return n.raft.BasicStatus().Lead }); leader == id {
			break
		}
		time.Sleep(10 * time.Millisecond)
	}
	return err
}

func (n *node) snapshot(ctx context.Context) (uint64, error) {
	return call(ctx, n, func() uint64 {
		n.takeSnapshot()
		return n.snapshotIndex
	})
}

// submit runs start if this node is the leader, and waits for the answer to the request.
func (n *node) submit(ctx context.Context, start func(request uint64) error) (outcome, error) {
	// Random, because a counter would repeat the IDs of entries from before a restart.
	request, answer := rand.Uint64(), make(chan reply, 1)
	n.waiters.Store(request, answer)
	defer n.waiters.Delete(request)
	if err := n.enqueue(ctx, func() {
		var err error
		if s := n.raft.BasicStatus(); s.RaftState != raft.StateLeader {
			err = notLeader{n.transport.addresses[s.Lead]}
		} else if err = start(request); errors.Is(err, raft.ErrProposalDropped) {
			err = notLeader{} // for example during a transfer
		}
		if err != nil {
			n.answer(request, reply{err: err})
		}
	}); err != nil {
		return outcome{}, err
	}
	select {
	case r := <-answer:
		return r.outcome, r.err
	case <-ctx.Done():
		return outcome{}, ctx.Err()
	}
}

// call runs f on the goroutine that owns the node, and returns its result.
func call[T any](ctx context.Context, n *node, f func() T) (result T, err error) {
	done := make(chan T, 1)
	if err = n.enqueue(ctx, func() { done <- f() }); err != nil {
		return result, err
	}
	select {
	case result = <-done:
	case <-ctx.Done():
		err = ctx.Err()
	}
	return result, err
}

func (n *node) enqueue(ctx context.Context, f func()) error {
	select {
	case n.calls <- f:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
