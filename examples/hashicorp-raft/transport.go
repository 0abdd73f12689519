package main

import (
	"net"
	"time"

	"github.com/hashicorp/raft"
)

// peerTimeout limits how long a connection that a partition has broken delays the recovery.
const peerTimeout = 2 * time.Second

func newTransport(ip string) (raft.Transport, error) {
	listener, err := net.Listen("tcp", string(serverAddress(ip)))
	if err != nil {
		return nil, err
	}
	return raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:  stream{listener},
		Timeout: peerTimeout,
		// After a partition, each pooled connection can cost one timeout.
		MaxPool: 2,
		// No pipelining: every request then has a deadline, and entries are still batched.
		MaxRPCsInFlight: 1,
	}), nil
}

type stream struct{ net.Listener }

// Dial retries until the timeout. The leader doubles its pause after each failed append, up to
// 10 s, and that limit is not configurable. If refused connections failed at once, a follower that
// was down for 10 s could wait another 10 s for its entries.
func (stream) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	const pause = 100 * time.Millisecond
	dialer := net.Dialer{Deadline: time.Now().Add(timeout)}
	for {
		conn, err := dialer.Dial("tcp", string(address))
		if err == nil || time.Until(dialer.Deadline) < 2*pause {
			return conn, err
		}
		time.Sleep(pause)
	}
}
