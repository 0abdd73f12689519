package main

// Simulates clients of a linearizable store. Each operation takes three steps: its invocation, its effect and
// its completion. A random client takes the next step.

import (
	"fmt"
	"io"
	"math/rand"
	"strconv"
	"strings"
)

// The state of one key.
type object struct {
	name  int
	used  int
	value any     // of a register, a string, a counter or a lock
	list  []int   // of a set, a queue or a list
	old   *object // the state after the first operations
}

type operation struct {
	f              string
	on             *object
	parts          []*object // the objects of a transaction
	request, reply any
	invoked        int
	outcome        string // empty until the operation has had its chance to take effect
}

type store struct {
	shape
	random       *rand.Rand
	active       []*object
	names, fresh int
	// Whether the next suitable operation must see an old state.
	isDue bool
}

func generate(s shape, count int, file io.Writer) error {
	store := &store{shape: s, random: rand.New(rand.NewSource(1)), active: make([]*object, s.keys)}
	out := newWriter(s, file)
	open := make([]*operation, s.clients)
	processes := make([]int, s.clients)
	for client := range processes {
		processes[client] = client
	}

	now := 0
	for begun, ended := 0, 0; ended < count; {
		now += 1 + store.random.Intn(200_000)
		client := store.random.Intn(s.clients)
		switch op := open[client]; {
		case op == nil && begun < count:
			begun++
			open[client] = store.begin(client, now)
			out.event(now, processes[client], "invoke", open[client])
		case op == nil:
		case op.outcome == "":
			store.execute(op)
		default:
			out.event(now, processes[client], op.outcome, op)
			if op.outcome == "info" {
				processes[client] += s.clients
			}
			open[client] = nil
			ended++
			store.isDue = store.isDue || s.isInvalid && ended == count*9/10
		}
	}
	return out.finish()
}

func (s *store) pick() *object {
	slot := s.random.Intn(s.keys)
	if o := s.active[slot]; o == nil || o.used == s.perKey {
		s.active[slot] = &object{name: s.names}
		s.names++
	}
	s.active[slot].used++
	return s.active[slot]
}

func (s *store) newValue() any {
	s.fresh++
	value := s.fresh
	if s.values > 0 {
		value = s.random.Intn(s.values)
	}
	if s.bytes == 0 && s.format != "porcupine" {
		return value
	}
	text := "v" + strconv.Itoa(value) + "-"
	return text + strings.Repeat("x", max(0, s.bytes-len(text)))
}

func (s *store) begin(client, now int) *operation {
	if s.model == "txn" {
		return s.beginTransaction(now)
	}

	op := &operation{on: s.pick(), invoked: now}
	if s.random.Float64() < s.reads {
		if op.f = map[string]string{"queue": "dequeue", "strings": "get", "lock": "acquire"}[s.model]; op.f == "" {
			op.f = "read"
		}
		return op
	}

	switch {
	case s.model == "lock":
		op.f = "release"
	case s.model == "queue":
		op.f, op.request = "enqueue", s.newValue()
	case s.model == "strings":
		s.fresh++
		op.f, op.request = "append", fmt.Sprintf("x %d %d y", client, s.fresh)
	case s.model == "set":
		op.f, op.request = "add", s.newValue()
	case s.model == "counter":
		op.f, op.request = "add", 1+s.random.Intn(5)
	case op.on.value != nil && s.format != "porcupine" && s.random.Float64() < 0.3:
		op.f, op.request = "cas", []any{op.on.value, s.newValue()}
	default:
		op.f, op.request = "write", s.newValue()
	}
	return op
}

func (s *store) beginTransaction(now int) *operation {
	op := &operation{f: "txn", invoked: now}
	var steps []any
	for range 1 + s.random.Intn(4) {
		o := s.pick()
		op.parts = append(op.parts, o)
		if s.random.Float64() < s.reads {
			steps = append(steps, []any{word("r"), key(o.name), nil})
		} else {
			steps = append(steps, []any{word("append"), key(o.name), s.newValue()})
		}
	}
	op.request = steps
	return op
}

func (s *store) execute(op *operation) {
	op.outcome, op.reply = "ok", op.request
	if s.random.Float64() >= s.timeouts {
		s.apply(op)
		return
	}

	// A client must see the old state, or the history would stay valid.
	wasDue := s.isDue
	s.isDue = false
	if s.random.Intn(2) == 0 {
		s.apply(op)
	}
	op.outcome, s.isDue = "info", wasDue
}

// Returns the state that an operation sees.
func (s *store) seen(o *object) *object {
	if o.old == nil && o.used > 10 && (o.value != nil || len(o.list) > 0) {
		old := *o
		o.old = &old
	}
	if s.isDue && o.old != nil && o.used > o.old.used+40 {
		s.isDue = false
		return o.old
	}
	return o
}

func (s *store) apply(op *operation) {
	o := op.on
	switch op.f {
	case "read", "get":
		op.reply = s.read(s.seen(o))
	case "write":
		o.value = op.request
	case "cas":
		if pair := op.request.([]any); o.value == pair[0] {
			o.value = pair[1]
		} else {
			op.outcome = "fail"
		}
	case "append":
		text, _ := o.value.(string)
		o.value = text + op.request.(string)
	case "add", "enqueue":
		if sum, _ := o.value.(int); s.model == "counter" {
			o.value = sum + op.request.(int)
		} else {
			o.list = append(o.list, op.request.(int))
		}
	case "dequeue":
		if from := s.seen(o); len(from.list) > 0 {
			op.reply, from.list = from.list[0], from.list[1:]
		}
	case "acquire":
		if o.value != nil && !s.isDue {
			op.outcome = "fail"
		}
		// A single second holder could be explained by a concurrent release, so this goes on to the end.
		o.value = true
	case "release":
		if o.value == nil {
			op.outcome = "fail"
		}
		o.value = nil
	case "txn":
		op.reply = s.applyTransaction(op)
	}
}

func (s *store) read(o *object) any {
	switch {
	case s.model == "set":
		return set(o.list)
	case s.model == "counter" && o.value == nil:
		return 0
	case s.model == "strings" && o.value == nil:
		return ""
	}
	return o.value
}

func (s *store) applyTransaction(op *operation) (steps []any) {
	for i, step := range op.request.([]any) {
		step, o := step.([]any), op.parts[i]
		if step[0] == word("r") {
			step = []any{step[0], step[1], s.seen(o).list}
		} else {
			o.list = append(o.list, step[2].(int))
		}
		steps = append(steps, step)
	}
	return steps
}
