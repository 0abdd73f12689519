package main

// The models for Porcupine. Each key is checked by itself, except in transactions.

import (
	"log"
	"maps"
	"os"
	"slices"

	"github.com/anishathalye/porcupine"
)

// Returns the verdict for a file as an exit status.
func checkWithPorcupine(s shape, path string) int {
	ops, err := read(s, path)
	if err != nil {
		log.Print(err)
		return 254
	}

	model := map[string]porcupine.Model{
		"register": newModel(nil, stepRegister, nil),
		"strings":  newModel("", stepString, nil),
		"set":      newModel([]float64{}, stepSet, slices.Equal),
		"counter":  newModel(0.0, stepCounter, nil),
		"queue":    newModel([]any{}, stepQueue, slices.Equal),
		"lock":     newModel(false, stepLock, nil),
		"txn":      newModel(lists{}, stepTransaction, equalLists),
	}[s.model]
	if porcupine.CheckOperations(model, ops) {
		return valid
	}
	return invalid
}

func read(s shape, path string) ([]porcupine.Operation, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	if s.format == "porcupine" {
		return readOperations(file)
	}
	return readEvents(s, file)
}

// Without `equal`, states are compared with ==.
func newModel[S any](initial S, step func(S, input, output) (bool, S), equal func(S, S) bool) porcupine.Model {
	model := porcupine.Model{
		Partition: byKey,
		Init:      func() any { return initial },
		Step: func(state, in, out any) (bool, any) {
			before, _ := state.(S)
			return step(before, in.(input), out.(output))
		},
	}
	if equal != nil {
		model.Equal = func(a, b any) bool { return equal(a.(S), b.(S)) }
	}
	return model
}

func byKey(ops []porcupine.Operation) (parts [][]porcupine.Operation) {
	positions := map[any]int{}
	for _, op := range ops {
		key := op.Input.(input).key
		if _, ok := positions[key]; !ok {
			positions[key] = len(parts)
			parts = append(parts, nil)
		}
		parts[positions[key]] = append(parts[positions[key]], op)
	}
	return parts
}

func stepRegister(state any, in input, out output) (bool, any) {
	switch {
	case in.f == "write" || in.f == "put" || in.f == "cas" && state == in.from:
		return true, in.to
	case in.f == "cas":
		return out.isUnknown, state
	}
	return out.value == state, state
}

func stepString(state string, in input, out output) (bool, string) {
	if in.f == "append" {
		return true, state + in.to.(string)
	}
	text, _ := out.value.(string)
	return text == state, state
}

func stepSet(sorted []float64, in input, out output) (bool, []float64) {
	if in.f == "add" {
		place, _ := slices.BinarySearch(sorted, in.to.(float64))
		return true, slices.Insert(slices.Clip(sorted), place, in.to.(float64))
	}

	elements, _ := out.value.([]any)
	isMissing := func(element any) bool {
		_, found := slices.BinarySearch(sorted, element.(float64))
		return !found
	}
	return len(elements) == len(sorted) && !slices.ContainsFunc(elements, isMissing), sorted
}

func stepCounter(sum float64, in input, out output) (bool, float64) {
	if in.f == "add" {
		return true, sum + in.to.(float64)
	}
	return out.value == sum, sum
}

func stepQueue(queue []any, in input, out output) (bool, []any) {
	switch {
	case in.f == "enqueue":
		return true, append(slices.Clip(queue), in.to)
	case len(queue) == 0:
		return out.value == nil, queue
	}
	return out.isUnknown || out.value == queue[0], queue[1:]
}

func stepLock(isHeld bool, in input, out output) (bool, bool) {
	acquires := in.f == "acquire"
	return out.isUnknown || isHeld != acquires, acquires
}

// The state of all keys of a transactional history.
type lists map[any][]any

func equalLists(a, b lists) bool {
	return maps.EqualFunc(a, b, slices.Equal)
}

func stepTransaction(state lists, in input, out output) (bool, lists) {
	steps := out.value
	if out.isUnknown {
		steps = in.to
	}

	isCopy := false
	for _, step := range steps.([]any) {
		step := step.([]any)
		if step[0] == "append" {
			if !isCopy {
				state, isCopy = maps.Clone(state), true
			}
			state[step[1]] = append(slices.Clip(state[step[1]]), step[2])
		} else if seen, _ := step[2].([]any); !out.isUnknown && !slices.Equal(seen, state[step[1]]) {
			return false, state
		}
	}
	return true, state
}
