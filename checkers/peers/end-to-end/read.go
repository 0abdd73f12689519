package main

// The readers for Porcupine. They are the plain ones that a user would write: encoding/json, and a short
// parser for as much of EDN as the generator writes.

import (
	"bufio"
	"encoding/json"
	"io"
	"math"
	"strconv"

	"github.com/anishathalye/porcupine"
)

type input struct {
	f             string
	key, from, to any
}

type output struct {
	value     any
	isUnknown bool
}

type event struct {
	Process                           int
	Type, F                           string
	Key, Value, From, To, Values, Ops any
}

func readEvents(s shape, file io.Reader) (ops []porcupine.Operation, err error) {
	lines := bufio.NewScanner(file)
	lines.Buffer(make([]byte, 1<<20), 1<<30)
	open := map[int]porcupine.Operation{}
	for now := int64(0); lines.Scan(); now++ {
		e, err := parseEvent(s, lines.Bytes())
		if err != nil {
			return nil, err
		}

		op := open[e.Process]
		delete(open, e.Process)
		switch {
		case e.Type == "invoke":
			open[e.Process] = porcupine.Operation{Input: input{e.F, e.Key, e.From, e.Value}, Call: now}
		case e.Type == "ok":
			op.Output, op.Return = output{value: e.Value}, now
			ops = append(ops, op)
		case e.Type == "info" && op.Input.(input).f != "read" && op.Input.(input).f != "get":
			op.Output, op.Return = output{isUnknown: true}, math.MaxInt64
			ops = append(ops, op)
		}
	}
	return ops, lines.Err()
}

func parseEvent(s shape, line []byte) (e event, err error) {
	if s.format == "edn" {
		e = parseEDN(line)
	} else if err = json.Unmarshal(line, &e); err != nil {
		return e, err
	}

	if s.format == "own" {
		for _, value := range []any{e.To, e.Values, e.Ops} {
			if value != nil {
				e.Value = value
			}
		}
	} else if s.model != "txn" {
		pair := e.Value.([]any)
		e.Key, e.Value = pair[0], pair[1]
		if e.F == "cas" {
			pair = e.Value.([]any)
			e.From, e.Value = pair[0], pair[1]
		}
	}
	return e, nil
}

func parseEDN(line []byte) (e event) {
	all, _ := parseForm(line)
	for rest := all.([]any); len(rest) > 0; rest = rest[2:] {
		switch rest[0] {
		case "process":
			e.Process = int(rest[1].(float64))
		case "type":
			e.Type = rest[1].(string)
		case "f":
			e.F = rest[1].(string)
		case "value":
			e.Value = rest[1]
		}
	}
	return e
}

// Parses one EDN form to the types of encoding/json, and returns the rest of the text.
func parseForm(text []byte) (any, []byte) {
	for text[0] == ' ' || text[0] == '#' {
		text = text[1:]
	}

	end := 1
	switch text[0] {
	case '[', '{':
		var all []any
		for text = text[1:]; text[0] != ']' && text[0] != '}'; {
			var element any
			element, text = parseForm(text)
			all = append(all, element)
		}
		return all, text[1:]
	case '"':
		for text[end] != '"' {
			end++
		}
		return string(text[1:end]), text[end+1:]
	}

	for text[end] != ' ' && text[end] != ']' && text[end] != '}' {
		end++
	}
	if text[0] == ':' {
		return string(text[1:end]), text[end:]
	}
	if text[0] == 'n' {
		return nil, text[end:]
	}
	number, _ := strconv.Atoi(string(text[:end]))
	return float64(number), text[end:]
}

// Reads Porcupine's own format.
func readOperations(file io.Reader) (ops []porcupine.Operation, err error) {
	decoder := json.NewDecoder(file)
	if _, err := decoder.Token(); err != nil {
		return nil, err
	}
	for decoder.More() {
		var op struct {
			Input        struct{ Op, Key, Value string }
			Output       struct{ Value string }
			Call, Return int64
		}
		if err := decoder.Decode(&op); err != nil {
			return nil, err
		}

		in := input{f: op.Input.Op, key: op.Input.Key, to: op.Input.Value}
		out := output{isUnknown: op.Return == math.MaxInt64}
		if op.Output.Value != "" {
			out.value = op.Output.Value
		}
		if !out.isUnknown || in.f != "get" {
			ops = append(ops, porcupine.Operation{Input: in, Output: out, Call: op.Call, Return: op.Return})
		}
	}
	return ops, nil
}
