// Measures Porcupine on its own test data, for the benchmark in main.rs. This file is compiled as a part of Porcupine's
// package and uses the models and parsers of Porcupine's tests.

package porcupine

import (
	"fmt"
	"path/filepath"
	"syscall"
	"testing"
	"time"
)

// repeatFor is the CPU time for which a measurement is repeated.
const repeatFor = 50 * time.Millisecond

// processorTime returns the CPU time of all threads of this process.
func processorTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		panic(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func TestPeers(t *testing.T) {
	measure := func(pattern string, model Model, parse func(string) []Event) {
		files, err := filepath.Glob(pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			events := parse(file)
			linearizable := CheckEvents(model, events)
			started := processorTime()
			repeats := 0
			for repeats == 0 || processorTime()-started < repeatFor {
				CheckEvents(model, events)
				repeats++
			}
			mean := (processorTime() - started) / time.Duration(repeats)
			fmt.Println("measured", file, linearizable, mean.Nanoseconds())
		}
	}
	measure("test_data/jepsen/*.log", etcdModel, parseJepsenLog)
	measure("test_data/kv/*.txt", kvModel, parseKvLog)
}
