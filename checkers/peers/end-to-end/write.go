package main

// Writes the events of the simulation in each format.

import (
	"bufio"
	"io"
	"math"
	"math/rand"
	"strconv"
)

type (
	word   string // a keyword in EDN, a string in JSON
	key    int    // a string in the formats that require one, otherwise a number
	set    []int
	fields []any // the names and values of a map, in turn
)

type writer struct {
	*bufio.Writer
	shape
	random *rand.Rand
	lines  int
}

func newWriter(s shape, file io.Writer) *writer {
	w := &writer{Writer: bufio.NewWriterSize(file, 1<<20), shape: s, random: rand.New(rand.NewSource(1))}
	switch s.format {
	case "own":
		w.put(fields{"format", 2, "kind", "history", "origin_ns", 0, "system", "simulated", "workload", s.model, "seed", 1})
		w.WriteByte('\n')
	case "porcupine":
		w.WriteByte('[')
	}
	return w
}

func (w *writer) finish() error {
	if w.format == "porcupine" {
		w.WriteString("]\n")
	}
	return w.Flush()
}

func (w *writer) event(now, process int, kind string, op *operation) {
	value := op.request
	if kind == "ok" {
		value = op.reply
	}

	switch w.format {
	case "porcupine":
		if kind == "invoke" {
			return
		}
		if w.lines > 0 {
			w.WriteByte(',')
		}
		w.put(porcupineFields(now, process, op))
	case "own":
		w.put(append(fields{"time", now, "type", kind, "process", process}, w.ownFields(kind, op, value)...))
		w.WriteByte('\n')
	default:
		if op.on != nil {
			value = []any{key(op.on.name), value}
		}
		row := fields{"index", w.lines, "time", now, "type", word(kind), "process", process, "f", word(op.f), "value", value}
		if kind == "info" {
			row = append(row, "error", word("timeout"))
		}
		w.put(row)
		w.WriteByte('\n')
	}
	w.lines++
}

func (w *writer) ownFields(kind string, op *operation, value any) fields {
	switch {
	case kind == "invoke" && op.f == "txn":
		return fields{"f", "txn", "ops", value}
	case kind == "invoke" && op.f == "cas":
		return fields{"f", "cas", "key", key(op.on.name), "from", value.([]any)[0], "to", value.([]any)[1]}
	case kind == "invoke" && value == nil:
		return fields{"f", op.f, "key", key(op.on.name)}
	case kind == "invoke":
		return fields{"f", op.f, "key", key(op.on.name), "value", value}
	case kind != "ok":
		return fields{"reason", "timeout"}
	case op.f == "txn":
		return fields{"reply", "txn", "ops", value}
	case op.f == "read" && w.model == "set":
		return fields{"reply", "read-list", "values", value}
	case op.f == "read" || op.f == "dequeue":
		return fields{"reply", op.f, "value", value}
	case op.f == "cas":
		return fields{"reply", "swapped"}
	}
	return fields{"reply", op.f}
}

func porcupineFields(now, process int, op *operation) fields {
	name, request, reply := op.f, op.request, any("")
	switch op.f {
	case "read", "get":
		name, request = "get", ""
		if op.reply != nil {
			reply = op.reply
		}
	case "write":
		name = "put"
	}
	if op.outcome == "info" {
		now = math.MaxInt64
	}

	input := fields{"Op", name, "Key", key(op.on.name), "Value", request}
	return fields{"ClientId", process, "Input", input, "Call", op.invoked, "Output", fields{"Value", reply}, "Return", now}
}

// Returns the first text in EDN, and the second one in JSON.
func (w *writer) either(edn, json string) string {
	if w.format == "edn" {
		return edn
	}
	return json
}

func (w *writer) put(value any) {
	switch v := value.(type) {
	case nil:
		w.WriteString(w.either("nil", "null"))
	case int:
		w.number(v)
	case string:
		w.WriteString(`"` + v + `"`)
	case word:
		w.WriteString(w.either(":", `"`))
		w.WriteString(string(v))
		w.WriteString(w.either("", `"`))
	case key:
		if w.format == "own" || w.format == "porcupine" {
			w.put("k" + strconv.Itoa(int(v)))
		} else {
			w.number(int(v))
		}
	case set:
		// A hash set prints its elements in no useful order.
		order := w.random.Perm(len(v))
		w.list(w.either("#{", "["), w.either("}", "]"), len(v), func(i int) { w.number(v[order[i]]) })
	case []int:
		w.list("[", "]", len(v), func(i int) { w.number(v[i]) })
	case []any:
		w.list("[", "]", len(v), func(i int) { w.put(v[i]) })
	case fields:
		w.list("{", "}", len(v)/2, func(i int) {
			w.put(word(v[2*i].(string)))
			w.WriteString(w.either(" ", ":"))
			w.put(v[2*i+1])
		})
	}
}

func (w *writer) number(value int) {
	w.Write(strconv.AppendInt(w.AvailableBuffer(), int64(value), 10))
}

func (w *writer) list(open, close string, length int, element func(int)) {
	w.WriteString(open)
	for i := range length {
		if i > 0 {
			w.WriteString(w.either(" ", ","))
		}
		element(i)
	}
	w.WriteString(close)
}
