package main

import (
	"encoding/json"
	"errors"
	"io"

	"github.com/hashicorp/raft"
)

// fsm connects the store to the library.
type fsm struct{ store *store }

func (f fsm) Apply(entry *raft.Log) any {
	var c command
	check(json.Unmarshal(entry.Data, &c))
	return f.store.apply(entry.Index, c)
}

// StoreConfiguration makes the library count configuration entries as applied. Without it, the
// library refuses to take a snapshot between a membership change and the next command.
func (fsm) StoreConfiguration(uint64, raft.Configuration) {}

// Snapshot copies the state, because Persist runs concurrently with later calls of Apply.
func (f fsm) Snapshot() (raft.FSMSnapshot, error) {
	return fsmSnapshot{f.store.clone()}, nil
}

func (f fsm) Restore(snapshot io.ReadCloser) error {
	var next state
	check(json.NewDecoder(snapshot).Decode(&next))
	f.store.replace(next)
	return nil
}

type fsmSnapshot struct{ state state }

func (s fsmSnapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(encode(s.state)); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	return sink.Close()
}

func (fsmSnapshot) Release() {}
