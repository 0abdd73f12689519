// Copy this file beside nightly.toml, and add `saved = "failures"` at the top of that, with an empty failures/.gitkeep. `go test -short` skips it.
package mykv_test

import (
	"os"
	"os/exec"
	"testing"
)

// Replays the failures that `harness report --save failures/NAME.toml --close REASON` has saved, and then searches for three minutes.
func TestFaults(t *testing.T) {
	if testing.Short() {
		t.Skip("it takes a minute")
	}
	// Unlike t.TempDir, this directory outlives a failure, whose report is in it.
	results, err := os.MkdirTemp("", "harness")
	if err != nil {
		t.Fatal(err)
	}
	harness := exec.Command("harness", "nightly", "--allow-programs", "--budget=3m", "--results", results)
	if output, err := harness.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	os.RemoveAll(results)
}
