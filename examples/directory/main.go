// The generator and the checker of a workload: clients create and remove the names 0 to 3 in a directory, and list it.
package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"math/rand"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/anishathalye/porcupine"
)

// An operation as the harness passes it. Only the checker gets the fields after Writes.
type operation struct {
	F, Key    string
	Value     int
	Writes    bool
	ID        int
	Type      string
	Invoked   int64
	Completed *int64
	Result    uint
}

type fields = map[string]any

var say = json.NewEncoder(os.Stdout).Encode

// The state is a set of names, with one bit for each. A listing returns it, and an update whether it has changed anything.
var model = porcupine.Model{
	Init: func() any { return uint(0) },
	Step: func(state, input, _ any) (bool, any) {
		names, op := state.(uint), input.(operation)
		if op.F == "list" {
			return op.Result == names, names
		}
		next := names | 1<<op.Value
		if op.F == "remove" {
			next = names &^ (1 << op.Value)
		}
		return op.Type == "info" || (op.Result == 1) == (next != names), next
	},
}

func generate() {
	seed, _ := strconv.ParseInt(os.Getenv("HARNESS_SEED"), 10, 64)
	random := rand.New(rand.NewSource(seed))
	// Each unknown outcome doubles the work of the checker, so a directory gets only a few operations.
	for number := 0; ; number++ {
		key := fmt.Sprint("d", number)
		say(fields{"f": "list", "key": key, "writes": false, "final": true})
		for range 30 {
			f := []string{"create", "remove", "list"}[random.Intn(3)]
			say(fields{"f": f, "key": key, "value": random.Intn(4), "writes": f != "list"})
		}
	}
}

func check() {
	directories := map[string][]porcupine.Operation{}
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var op operation
		if err := input.Decode(&op); err != nil {
			panic(err)
		}
		// An update with an unknown outcome may take effect at any time. To do so after all others is as good as never.
		end := int64(math.MaxInt64)
		if op.Completed != nil {
			end = *op.Completed
		}
		if op.Type == "ok" || op.Type == "info" && op.Writes {
			directories[op.Key] = append(directories[op.Key], porcupine.Operation{Input: op, Call: op.Invoked, Return: end})
		}
	}
	for _, key := range slices.Sorted(maps.Keys(directories)) {
		history := directories[key]
		switch result, info := porcupine.CheckOperationsVerbose(model, history, 10*time.Second); result {
		case porcupine.Ok:
			say(fields{"type": "checked", "what": "operations", "count": len(history)})
		case porcupine.Unknown:
			say(fields{"type": "unknown", "text": "Porcupine has not decided about " + key})
		case porcupine.Illegal:
			text := "no order of the operations on " + key + " explains this result"
			say(fields{"type": "violation", "kind": "not linearizable", "text": text, "operations": []int{stuckAt(history, info)}})
		}
	}
}

// Returns the ID of the first operation to end that the longest order lacks.
func stuckAt(history []porcupine.Operation, info porcupine.LinearizationInfo) int {
	var longest []int
	for _, order := range info.PartialLinearizations()[0] {
		if len(order) > len(longest) {
			longest = order
		}
	}
	first := porcupine.Operation{Input: operation{}, Return: math.MaxInt64}
	for position, op := range history {
		if !slices.Contains(longest, position) && op.Return < first.Return {
			first = op
		}
	}
	return first.Input.(operation).ID
}

func main() {
	map[string]func(){"generate": generate, "client": client, "check": check}[os.Args[1]]()
}
