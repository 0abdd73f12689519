package main

import (
	"context"
	"errors"
	"flag"
	"net"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// node translates the operations of the HTTP API into calls of the library.
type node struct {
	id    raft.ServerID
	raft  *raft.Raft
	store *store
	// The last term in which this node, as the leader, has applied the entries of earlier terms.
	readyTerm atomic.Uint64
}

var verifyLeader = flag.Bool("verify-leader", false, "confirm reads with VerifyLeader, as Consul does")

func raftConfig(o options) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = serverID(o.id)
	c.LogLevel = "DEBUG"
	// Despite its name, HeartbeatTimeout is the election timeout of a follower. The library sends
	// heartbeats at a tenth of it; CommitTimeout paces the empty appends that carry the commit index.
	c.HeartbeatTimeout = o.election
	c.ElectionTimeout = o.election
	c.LeaderLeaseTimeout = o.election
	c.CommitTimeout = o.heartbeat
	c.PreVoteDisabled = !o.preVote
	c.SnapshotThreshold = o.snapshotEntries
	c.SnapshotInterval = 200 * time.Millisecond // how often the threshold is checked
	c.MaxAppendEntries = int(o.batch)
	c.TrailingLogs = o.snapshotEntries / 10
	c.ShutdownOnRemove = false
	c.BatchApplyCh = true
	return c
}

func startNode(o options) (*node, error) {
	d := openDisk(o)
	transport, err := newTransport(o.address)
	if err != nil {
		return nil, err
	}
	n := &node{id: serverID(o.id), store: &store{state: emptyState()}}
	n.raft, err = raft.NewRaft(raftConfig(o), fsm{n.store}, d.log, d.log, d.snapshots, transport)
	return n, err
}

func (n *node) write(ctx context.Context, c command) (outcome, error) {
	future := n.raft.Apply(encode(c), requestTimeout)
	if err := n.await(ctx, future); err != nil {
		return outcome{}, err
	}
	return future.Response().(outcome), nil
}

// linearize returns when the store contains every write that was acknowledged before the call.
// It commits a log entry. VerifyLeader is cheaper, but it also counts replies to heartbeats that
// were sent before the call, so it can confirm a leader that has been replaced.
func (n *node) linearize(ctx context.Context) error {
	if !*verifyLeader {
		return n.await(ctx, n.raft.Barrier(requestTimeout))
	}
	// Versions before 1.7.2 report the term only in their statistics.
	term, _ := strconv.ParseUint(n.raft.Stats()["term"], 10, 64)
	if n.readyTerm.Load() == term {
		return n.await(ctx, n.raft.VerifyLeader())
	}
	err := n.await(ctx, n.raft.Barrier(requestTimeout))
	if err == nil {
		n.readyTerm.Store(term)
	}
	return err
}

func (n *node) status(context.Context) (status, error) {
	// Read in this order, so that progress between the calls cannot put applied above commit.
	applied := n.raft.AppliedIndex()
	// After a restart or a snapshot from the leader, the library's commit index lags the snapshot.
	commit := max(n.raft.CommitIndex(), applied)
	return status{Commit: commit, Applied: applied, Last: n.raft.LastIndex()}, nil
}

func (n *node) members(context.Context) ([]member, error) {
	future := n.raft.GetConfiguration()
	if err := future.Error(); err != nil {
		return nil, err
	}
	members := []member{}
	for _, server := range future.Configuration().Servers {
		id, _ := strconv.ParseUint(string(server.ID), 10, 64)
		members = append(members, member{id, host(server.Address), server.Suffrage != raft.Voter})
	}
	return members, nil
}

func (n *node) addLearner(ctx context.Context, id uint64, address string) error {
	return n.await(ctx, n.raft.AddNonvoter(serverID(id), serverAddress(address), 0, requestTimeout))
}

func (n *node) promote(ctx context.Context, id uint64) error {
	m, err := n.memberAtLeader(ctx, id)
	if err != nil {
		return err
	}
	return n.await(ctx, n.raft.AddVoter(serverID(id), serverAddress(m.Address), 0, requestTimeout))
}

func (n *node) remove(ctx context.Context, id uint64) error {
	return n.await(ctx, n.raft.RemoveServer(serverID(id), 0, requestTimeout))
}

func (n *node) transfer(ctx context.Context, id uint64) error {
	m, err := n.memberAtLeader(ctx, id)
	switch {
	case err != nil:
		return err
	case m.Learner:
		return refusal{http.StatusConflict, "not a voter"}
	case serverID(id) == n.id:
		return n.linearize(ctx)
	}
	future := n.raft.LeadershipTransferToServer(serverID(id), serverAddress(m.Address))
	if err := n.await(ctx, future); err != nil {
		return err
	}
	// The future reports that this node has stepped down, but not who won the election.
	for ctx.Err() == nil {
		if _, leader := n.raft.LeaderWithID(); leader == serverID(id) {
			return nil
		}
		time.Sleep(10 * time.Millisecond)
	}
	return ctx.Err()
}

func (n *node) snapshot(ctx context.Context) (uint64, error) {
	if err := n.await(ctx, n.raft.Snapshot()); err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return 0, err
	}
	return strconv.ParseUint(n.raft.Stats()["last_snapshot_index"], 10, 64)
}

func (n *node) memberAtLeader(ctx context.Context, id uint64) (member, error) {
	if n.raft.State() != raft.Leader {
		return member{}, n.redirect()
	}
	members, err := n.members(ctx)
	if err != nil {
		return member{}, err
	}
	for _, m := range members {
		if m.ID == id {
			return m, nil
		}
	}
	return member{}, refusal{http.StatusConflict, "not a member"}
}

// await adds a deadline: the timeout that the library accepts covers only the wait in its queue.
func (n *node) await(ctx context.Context, future raft.Future) error {
	done := make(chan error, 1)
	go func() { done <- future.Error() }()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case err := <-done:
		// These two errors precede the append. ErrLeadershipLost follows it: the entry may commit.
		if errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipTransferInProgress) {
			return n.redirect()
		}
		return err
	}
}

func (n *node) redirect() error {
	if address, id := n.raft.LeaderWithID(); id != n.id {
		return notLeader{host(address)}
	}
	return notLeader{}
}

func serverID(id uint64) raft.ServerID {
	return raft.ServerID(strconv.FormatUint(id, 10))
}

func serverAddress(ip string) raft.ServerAddress {
	return raft.ServerAddress(net.JoinHostPort(ip, peerPort))
}

func host(address raft.ServerAddress) string {
	ip, _, _ := net.SplitHostPort(string(address))
	return ip
}
