package main

import (
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// disk is the library's usual storage, wrapped so that an I/O error ends the process. The library
// itself logs most storage errors and continues.
type disk struct {
	log       logStore
	snapshots snapshotStore
}

func raftDir(o options) string {
	return filepath.Join(o.data, "raft")
}

func openDisk(o options) disk {
	if !exists(raftDir(o)) {
		create(o)
	}
	// The previous process may have been killed between a rename and its fsync.
	check(syncDir(o.data))
	return openDir(raftDir(o))
}

// create fills a temporary directory and renames it. A bootstrap consists of several writes, and
// a node that crashed between them would have a term but no configuration.
func create(o options) {
	temporary := raftDir(o) + ".tmp"
	check(os.RemoveAll(temporary))
	check(os.MkdirAll(temporary, 0o755))
	d := openDir(temporary)
	if !o.join {
		check(bootstrap(o, d))
	}
	check(d.log.Close())
	check(syncDir(temporary))
	check(os.Rename(temporary, raftDir(o)))
	check(syncDir(o.data))
	check(syncDir(filepath.Join(o.data, "..")))
}

func bootstrap(o options, d disk) error {
	// Sorted, because all founding members must write the same first entry.
	var founders raft.Configuration
	for _, id := range slices.Sorted(maps.Keys(o.peers)) {
		founders.Servers = append(founders.Servers, raft.Server{ID: serverID(id), Address: serverAddress(o.peers[id])})
	}
	_, offline := raft.NewInmemTransport("")
	return raft.BootstrapCluster(raftConfig(o), d.log, d.log, d.snapshots, offline, founders)
}

func openDir(dir string) disk {
	log, err := raftboltdb.NewBoltStore(filepath.Join(dir, "log.db"))
	check(err)
	files, err := raft.NewFileSnapshotStore(dir, 2, os.Stderr)
	check(err)
	snapshots := snapshotStore{files, filepath.Join(dir, "snapshots")}
	check(syncDir(snapshots.dir))
	return disk{logStore{log}, snapshots}
}

// logStore contains the log, the term and the vote.
type logStore struct{ *raftboltdb.BoltStore }

func (s logStore) GetLog(index uint64, entry *raft.Log) error {
	err := s.BoltStore.GetLog(index, entry)
	if !errors.Is(err, raft.ErrLogNotFound) {
		check(err)
	}
	return err
}

func (s logStore) StoreLog(entry *raft.Log) error      { return fatal(s.BoltStore.StoreLog(entry)) }
func (s logStore) StoreLogs(entries []*raft.Log) error { return fatal(s.BoltStore.StoreLogs(entries)) }
func (s logStore) DeleteRange(first, last uint64) error {
	return fatal(s.BoltStore.DeleteRange(first, last))
}
func (s logStore) Set(key, value []byte) error          { return fatal(s.BoltStore.Set(key, value)) }
func (s logStore) SetUint64(key []byte, n uint64) error { return fatal(s.BoltStore.SetUint64(key, n)) }

type snapshotStore struct {
	*raft.FileSnapshotStore
	dir string
}

func (s snapshotStore) Create(version raft.SnapshotVersion, index, term uint64, members raft.Configuration,
	membersIndex uint64, transport raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.FileSnapshotStore.Create(version, index, term, members, membersIndex, transport)
	check(err)
	return &snapshotSink{SnapshotSink: sink, dir: filepath.Join(s.dir, sink.ID()+".tmp")}, nil
}

func (s snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, contents, err := s.FileSnapshotStore.Open(id)
	// A newer snapshot can replace this one between List and Open.
	if !errors.Is(err, os.ErrNotExist) {
		check(err)
	}
	return meta, contents, err
}

type snapshotSink struct {
	raft.SnapshotSink
	dir    string
	closed bool
}

func (s *snapshotSink) Write(data []byte) (int, error) {
	n, err := s.SnapshotSink.Write(data)
	return n, fatal(err)
}

// Close syncs the directory of the snapshot. The library syncs the files in it and its parent, but
// not the directory itself, so a power loss could leave it empty after the log has been compacted.
func (s *snapshotSink) Close() error {
	if s.closed {
		return nil
	}
	s.closed = true
	check(syncDir(s.dir))
	err := s.SnapshotSink.Close()
	// A snapshot that arrives twice within a millisecond gets the same name. The leader sends it again.
	if errors.Is(err, os.ErrExist) {
		return err
	}
	return fatal(err)
}

// fatal is check for methods that must return an error.
func fatal(err error) error {
	check(err)
	return nil
}
