// Command kv is a replicated key-value server built on github.com/hashicorp/raft.
package main

import (
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"
)

const (
	clientPort = "8080"
	peerPort   = "8081"
)

type options struct {
	id              uint64
	address         string
	peers           map[uint64]string
	data            string
	election        time.Duration
	heartbeat       time.Duration
	snapshotEntries uint64
	batch           uint64
	preVote         bool
	join            bool
}

func main() {
	o := parseOptions()
	n, err := startNode(o)
	check(err)
	server := http.Server{
		Addr:        net.JoinHostPort(o.address, clientPort),
		Handler:     routes(n),
		ReadTimeout: time.Minute,
	}
	check(server.ListenAndServe())
}

func parseOptions() options {
	o := options{peers: map[uint64]string{}}
	flag.Uint64Var(&o.id, "id", 0, "ID of this node, at least 1")
	flag.StringVar(&o.address, "address", "", "IP address of this node")
	flag.Func("peers", "founding members, as ID=IP,ID=IP,...", func(list string) error {
		for _, peer := range strings.FieldsFunc(list, func(r rune) bool { return r == ',' }) {
			number, address, _ := strings.Cut(peer, "=")
			id, err := strconv.ParseUint(number, 10, 64)
			if err != nil || id == 0 || net.ParseIP(address) == nil {
				return fmt.Errorf("%q is not ID=IP", peer)
			}
			o.peers[id] = address
		}
		return nil
	})
	flag.StringVar(&o.data, "data", "", "data directory")
	election := flag.Uint("election-ms", 1000, "election timeout")
	heartbeat := flag.Uint("heartbeat-ms", 100, "heartbeat interval")
	flag.Uint64Var(&o.snapshotEntries, "snapshot-entries", 1000, "log entries between two snapshots")
	flag.Uint64Var(&o.batch, "batch", 64, "maximum number of entries in one append")
	flag.BoolVar(&o.preVote, "pre-vote", true, "run a PreVote before each election")
	flag.BoolVar(&o.join, "join", false, "with an empty disk, wait to be added instead of bootstrapping")
	flag.Parse()
	if o.id == 0 || o.address == "" || o.data == "" || *heartbeat == 0 {
		flag.Usage()
		os.Exit(2)
	}
	o.election = time.Duration(*election) * time.Millisecond
	o.heartbeat = time.Duration(*heartbeat) * time.Millisecond
	return o
}

// check ends the process on an error. After a failed write or fsync the contents of the disk are
// unknown, so a node that continues could acknowledge entries that it has not stored.
func check(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "kv: fatal:", err)
		os.Exit(1)
	}
}
