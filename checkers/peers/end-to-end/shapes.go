package main

// The rows of the table.

import (
	"fmt"
	"log"
)

// A shape describes the histories of one row, except for their size.
type shape struct {
	title  string
	model  string // register, strings, set, counter, queue, lock or txn
	option string // for --model, if the harness would choose a weaker model
	format string // edn, json, own or porcupine

	keys   int     // the keys in use at one time
	perKey int     // the operations after which a key is replaced; 0 for never
	reads  float64 // the share of reads
	values int     // the different values of a register or a queue; 0 for unique values
	bytes  int     // the length of the strings that a register holds; 0 for numbers

	// Reads return all earlier updates, so the file grows with the square of the operations. Such a history
	// gets a tenth of the operations.
	isQuadratic bool

	clients   int
	timeouts  float64 // the share of operations that time out; half of them take effect
	isInvalid bool    // one late operation sees an old state
}

const clientsByDefault = 10

func (s shape) name() string {
	name := s.title + ", " + map[string]string{
		"edn": "EDN", "json": "JSON", "own": "own format", "porcupine": "Porcupine's format",
	}[s.format]
	if s.clients != clientsByDefault {
		name += fmt.Sprintf(", %d clients", s.clients)
	}
	if s.timeouts > 0 {
		name += ", timeouts"
	}
	if s.isInvalid {
		name += ", invalid"
	}
	return name
}

func shapeNamed(name string) shape {
	for _, s := range shapes() {
		if s.name() == name {
			return s
		}
	}
	log.Fatalf("there is no row %q", name)
	return shape{}
}

func shapes() (all []shape) {
	// Adds a shape in EDN with all variants, and in the other formats with none.
	add := func(s shape, variants []shape, formats ...string) {
		s.format, s.clients = "edn", clientsByDefault
		all = append(all, s)
		for _, variant := range variants {
			varied := s
			varied.timeouts, varied.isInvalid = variant.timeouts, variant.isInvalid
			varied.clients = max(s.clients, variant.clients)
			all = append(all, varied)
		}
		for _, s.format = range formats {
			all = append(all, s)
		}
	}
	variants := []shape{{isInvalid: true}, {timeouts: 0.05}, {timeouts: 0.05, clients: 30}, {timeouts: 0.05, isInvalid: true}}

	add(shape{title: "registers", model: "register", keys: 5, perKey: 200, reads: 0.5},
		variants, "json", "own", "porcupine")
	add(shape{title: "registers with five values", model: "register", keys: 5, perKey: 200, reads: 0.5, values: 5},
		variants[1:3])
	add(shape{title: "registers with 1 kB values", model: "register", keys: 5, perKey: 200, reads: 0.5, bytes: 1000},
		nil)

	add(shape{title: "appended strings", model: "strings", keys: 5, perKey: 200, reads: 0.5},
		variants, "json", "porcupine")
	add(shape{title: "long appended strings", model: "strings", keys: 10, reads: 0.5, isQuadratic: true}, nil)

	add(shape{title: "sets", model: "set", option: "set", keys: 5, perKey: 200, reads: 0.5}, variants, "json", "own")
	add(shape{title: "one large set", model: "set", option: "set", keys: 1, reads: 0.1, isQuadratic: true}, nil)

	add(shape{title: "one counter", model: "counter", keys: 1, reads: 0.5}, variants, "json", "own")
	add(shape{title: "one queue", model: "queue", option: "fifo-queue", keys: 1, reads: 0.5}, variants, "json", "own")
	add(shape{title: "one queue with five values", model: "queue", option: "fifo-queue", keys: 1, reads: 0.5, values: 5},
		variants[1:3])

	// Among many timeouts, one release can explain any acquisition, so such a history is never invalid.
	add(shape{title: "locks", model: "lock", keys: 5, perKey: 200, reads: 0.5}, variants[:3])

	add(shape{title: "transactions", model: "txn", keys: 10, perKey: 64, reads: 0.5}, variants, "json", "own")
	return all
}
