// Copy this file beside nightly.toml. `go test -short` skips it.
// It needs no privileges, unless a closed failure needs a faulty disk (see docs/machines.md).
package mykv_test

import (
	"os"
	"os/exec"
	"testing"
)

// Replays the failures that `harness close` has saved, and then searches for three minutes.
// It names its entries, because the tests of Raft's rules may need longer; a night runs those.
func TestFaults(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes three minutes")
	}
	// Unlike t.TempDir, this directory outlives a failure, whose report is in it.
	results, err := os.MkdirTemp("", "harness")
	if err != nil {
		t.Fatal(err)
	}
	harness := exec.Command("harness", "nightly", "nightly.toml", "guided", "self-test",
		"--allow-programs", "--budget=3m", "--results", results)
	if output, err := harness.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	os.RemoveAll(results)
}
