package main

import (
	"bytes"
	"context"
	"encoding/json"
	"net"
	"net/http"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// peerTimeout limits how long a connection that a partition has broken delays the recovery.
const peerTimeout = 2 * time.Second

// A batch is the body of one request to a peer. It names the sender's address, because a new
// member must answer the leader before it has received the membership.
type batch struct {
	Sender   string
	Messages [][]byte
}

// transport has a queue and a goroutine for each peer, so that a slow peer delays no other.
// Its maps belong to the goroutine of the node.
type transport struct {
	node      *node
	client    http.Client
	addresses map[uint64]string
	queues    map[string]chan *raftpb.Message
}

func newTransport(n *node) *transport {
	return &transport{
		node: n,
		client: http.Client{Transport: &http.Transport{
			DialContext: (&net.Dialer{Timeout: peerTimeout}).DialContext,
		}},
		addresses: map[uint64]string{},
		queues:    map[string]chan *raftpb.Message{},
	}
}

func (t *transport) learn(id uint64, address string) {
	t.addresses[id] = address
}

// send never blocks. The library repeats lost messages.
func (t *transport) send(message *raftpb.Message) {
	address, known := t.addresses[message.GetTo()]
	if known && t.queues[address] == nil {
		t.queues[address] = make(chan *raftpb.Message, 1024)
		go t.deliver(address, t.queues[address])
	}
	select {
	case t.queues[address] <- message:
	default:
		t.report(message, false)
	}
}

func (t *transport) deliver(address string, queue chan *raftpb.Message) {
	for first := range queue {
		messages := []*raftpb.Message{first}
		for range len(queue) {
			messages = append(messages, <-queue)
		}
		delivered := t.post(address, messages)
		t.node.calls <- func() {
			for _, message := range messages {
				t.report(message, delivered)
			}
		}
	}
}

func (t *transport) post(address string, messages []*raftpb.Message) bool {
	b := batch{Sender: t.node.address}
	for _, message := range messages {
		b.Messages = append(b.Messages, marshal(message))
	}
	body := encode(b)
	// One more second for each megabyte, so that a large snapshot does not time out forever.
	ctx, cancel := context.WithTimeout(context.Background(), peerTimeout+time.Duration(len(body))*time.Microsecond)
	defer cancel()
	url := "http://" + net.JoinHostPort(address, peerPort)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	check(err)
	response, err := t.client.Do(request)
	if err != nil {
		return false
	}
	response.Body.Close()
	return response.StatusCode == http.StatusOK
}

// report is required for snapshots: the leader sends a follower no entries until it has the result.
func (t *transport) report(message *raftpb.Message, delivered bool) {
	result := raft.SnapshotFinish
	if !delivered {
		result = raft.SnapshotFailure
		t.node.raft.ReportUnreachable(message.GetTo())
	}
	if message.GetType() == raftpb.MsgSnap {
		t.node.raft.ReportSnapshot(message.GetTo(), result)
	}
}

func (t *transport) serve() {
	server := http.Server{
		Addr:        net.JoinHostPort(t.node.address, peerPort),
		Handler:     http.HandlerFunc(t.receive),
		ReadTimeout: time.Minute,
	}
	check(server.ListenAndServe())
}

func (t *transport) receive(w http.ResponseWriter, r *http.Request) {
	var b batch
	if err := json.NewDecoder(r.Body).Decode(&b); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	for _, data := range b.Messages {
		message := &raftpb.Message{}
		if proto.Unmarshal(data, message) != nil || message.GetTo() != t.node.id {
			http.Error(w, "not a message for this node", http.StatusBadRequest)
			return
		}
		if err := t.node.enqueue(r.Context(), func() {
			// This holds only as long as no node passes on a message of another, as followers do for ReadIndex.
			t.learn(message.GetFrom(), b.Sender)
			t.node.step(message)
		}); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
	}
}
