package main

import (
	"encoding/binary"
	"errors"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"

	bolt "go.etcd.io/bbolt"
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

var (
	logBucket    = []byte("log")
	metaBucket   = []byte("meta")
	hardStateKey = []byte("hard-state")
	snapshotKey  = []byte("snapshot")
)

// image is the contents of a snapshot. The library's ConfState contains IDs, but no addresses.
type image struct {
	State   state
	Members map[uint64]member
}

// disk keeps the hard state, the log and the snapshot in one database, so that one transaction
// changes them together. The library reads from the copy in memory.
type disk struct {
	db        *bolt.DB
	memory    *raft.MemoryStorage
	hardState *raftpb.HardState
}

func databasePath(o options) string {
	return filepath.Join(o.data, "raft.db")
}

func openDisk(o options) *disk {
	if !exists(databasePath(o)) {
		if o.join {
			create(o, raft.Ready{})
		} else {
			create(o, founding(o))
		}
	}
	// The previous process may have been killed between the rename and its fsync.
	check(syncDir(o.data))
	return openDatabase(databasePath(o))
}

// founding returns the first state of a cluster: a snapshot at index 1 that all founders share.
func founding(o options) raft.Ready {
	members := map[uint64]member{}
	for id, address := range o.peers {
		members[id] = member{ID: id, Address: address}
	}
	voters := &raftpb.ConfState{Voters: slices.Sorted(maps.Keys(members))}
	first := new(uint64(1))
	return raft.Ready{
		HardState: &raftpb.HardState{Term: first, Commit: first},
		Snapshot: &raftpb.Snapshot{
			Data:     encode(image{emptyState(), members}),
			Metadata: &raftpb.SnapshotMetadata{Index: first, Term: first, ConfState: voters},
		},
	}
}

// create renames a complete database into place. bbolt cannot open a partially initialized file.
func create(o options, first raft.Ready) {
	temporary := databasePath(o) + ".tmp"
	check(os.MkdirAll(o.data, 0o755))
	check(os.RemoveAll(temporary))
	d := openDatabase(temporary)
	d.save(first)
	check(d.db.Close())
	check(os.Rename(temporary, databasePath(o)))
	check(syncDir(o.data))
	check(syncDir(filepath.Join(o.data, "..")))
}

func openDatabase(path string) *disk {
	db, err := bolt.Open(path, 0o600, nil)
	check(err)
	d := &disk{db: db, memory: raft.NewMemoryStorage(), hardState: &raftpb.HardState{}}
	// A write transaction, so that whatever a killed process left in the page cache is synced.
	check(db.Update(func(tx *bolt.Tx) error {
		meta, err := tx.CreateBucketIfNotExists(metaBucket)
		check(err)
		log, err := tx.CreateBucketIfNotExists(logBucket)
		check(err)
		check(proto.Unmarshal(meta.Get(hardStateKey), d.hardState))
		check(d.memory.SetHardState(d.hardState))
		snapshot := &raftpb.Snapshot{}
		check(proto.Unmarshal(meta.Get(snapshotKey), snapshot))
		if !raft.IsEmptySnap(snapshot) {
			check(d.memory.ApplySnapshot(snapshot))
		}
		return log.ForEach(func(_, data []byte) error {
			entry := &raftpb.Entry{}
			check(proto.Unmarshal(data, entry))
			return d.memory.Append([]*raftpb.Entry{entry})
		})
	}))
	return d
}

// save makes a Ready durable. A commit index alone waits for the next transaction, because a
// restarted node learns it again.
func (d *disk) save(ready raft.Ready) {
	if !raft.IsEmptyHardState(ready.HardState) {
		d.hardState = ready.HardState
	}
	installs := !raft.IsEmptySnap(ready.Snapshot)
	if !ready.MustSync && !installs {
		return
	}
	d.update(func(meta, log *bolt.Bucket) {
		if installs {
			check(meta.Put(snapshotKey, marshal(ready.Snapshot)))
			deleteEntries(log, 0, math.MaxUint64)
		}
		if len(ready.Entries) > 0 {
			// New entries replace the whole conflicting tail, also where that tail is longer.
			deleteEntries(log, ready.Entries[0].GetIndex(), math.MaxUint64)
		}
		for _, entry := range ready.Entries {
			check(log.Put(indexKey(entry.GetIndex()), marshal(entry)))
		}
	})
	if installs {
		check(d.memory.ApplySnapshot(ready.Snapshot))
	}
	check(d.memory.Append(ready.Entries))
}

// compact stores a snapshot. The last keep entries before it stay in memory for slow followers.
func (d *disk) compact(index uint64, members *raftpb.ConfState, data []byte, keep uint64) {
	snapshot, err := d.memory.CreateSnapshot(index, members, data)
	check(err)
	d.update(func(meta, log *bolt.Bucket) {
		check(meta.Put(snapshotKey, marshal(snapshot)))
		deleteEntries(log, 0, index)
	})
	if err := d.memory.Compact(index - min(keep, index)); !errors.Is(err, raft.ErrCompacted) {
		check(err)
	}
}

// update always includes the hard state: the stored commit index must not lag the stored snapshot.
func (d *disk) update(change func(meta, log *bolt.Bucket)) {
	check(d.db.Update(func(tx *bolt.Tx) error {
		change(tx.Bucket(metaBucket), tx.Bucket(logBucket))
		return tx.Bucket(metaBucket).Put(hardStateKey, marshal(d.hardState))
	}))
}

func (d *disk) lastIndex() uint64 {
	index, err := d.memory.LastIndex()
	check(err)
	return index
}

func deleteEntries(log *bolt.Bucket, first, last uint64) {
	// Collected first, because a cursor can skip keys after a deletion.
	var indexes []uint64
	cursor := log.Cursor()
	for key, _ := cursor.Seek(indexKey(first)); key != nil && binary.BigEndian.Uint64(key) <= last; key, _ = cursor.Next() {
		indexes = append(indexes, binary.BigEndian.Uint64(key))
	}
	for _, index := range indexes {
		check(log.Delete(indexKey(index)))
	}
}

func indexKey(index uint64) []byte {
	return binary.BigEndian.AppendUint64(nil, index)
}

func marshal(message proto.Message) []byte {
	data, err := proto.Marshal(message)
	check(err)
	return data
}
