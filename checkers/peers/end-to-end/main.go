// Measures `harness check` beside Porcupine, from the file to the exit status, and prints a Markdown table.
// At the root of the repository:
//
//	go run -C checkers/peers/end-to-end . -harness "$PWD/target/release/harness"
//
// Each row is one shape of history at two sizes. The program starts itself again to write a history and to
// check it with Porcupine, so that both checkers are measured as whole processes. It fails if a verdict is
// wrong.
package main

import (
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"syscall"
)

var (
	harness = flag.String("harness", "", "absolute `path` of the program harness, as a release build")
	only    = flag.String("only", "", "measure only the rows whose names match this regular `expression`")
	ops     = flag.Int("ops", 100_000, "operations of the large histories; the small ones have a tenth")
	limit   = flag.Int("limit", 2, "CPU `seconds` after which Porcupine is stopped; 0 leaves it out")
	runs    = flag.Int("runs", 3, "runs of each checker on each history; the fastest counts")
)

// The exit statuses of both checkers.
const (
	valid   = 0
	invalid = 1
	unknown = 2
)

// The CPU seconds after which the harness is stopped.
const harnessLimit = 60

type measurement struct {
	verdict            int
	seconds, megabytes float64 // CPU time and peak resident memory
}

// The results for one history.
type pair struct{ harness, porcupine measurement }

func main() {
	log.SetFlags(0)
	flag.Parse()

	var err error
	switch {
	case flag.NArg() == 3 && flag.Arg(0) == "generate":
		var count int
		if count, err = strconv.Atoi(flag.Arg(2)); err == nil {
			err = generate(shapeNamed(flag.Arg(1)), count, os.Stdout)
		}
	case flag.NArg() == 3 && flag.Arg(0) == "porcupine":
		os.Exit(checkWithPorcupine(shapeNamed(flag.Arg(1)), flag.Arg(2)))
	case flag.NArg() > 0 || !filepath.IsAbs(*harness) || *ops < 1000 || *runs < 1:
		log.Print("needs -harness with an absolute path, at least 1000 operations, and at least one run")
		flag.Usage()
		os.Exit(2)
	default:
		err = printTable()
	}
	if err != nil {
		log.Fatal(err)
	}
}

func printTable() error {
	selected, err := selectShapes(*only)
	if err != nil {
		return err
	}
	directory, err := os.MkdirTemp("", "end-to-end")
	if err != nil {
		return err
	}
	defer os.RemoveAll(directory)
	file := filepath.Join(directory, "history")

	fmt.Println("| history | harness | Porcupine | time | memory | time, small | memory, small | growth |")
	fmt.Println("|---|---|---|---|---|---|---|---|")
	for _, s := range selected {
		count := *ops
		if s.isQuadratic {
			count /= 10
		}
		small, err := measureBoth(s, count/10, file)
		if err != nil {
			return fmt.Errorf("%s: %w", s.name(), err)
		}
		large, err := measureBoth(s, count, file)
		if err != nil {
			return fmt.Errorf("%s: %w", s.name(), err)
		}

		fmt.Printf("| %s | %s | %s | %s | %s | %.1f, %.1f |\n",
			s.name(), large.harness, large.porcupine, large.ratios(), small.ratios(),
			large.harness.seconds/small.harness.seconds, large.harness.megabytes/small.harness.megabytes)
	}
	return nil
}

func selectShapes(expression string) (selected []shape, err error) {
	pattern, err := regexp.Compile(expression)
	if err != nil {
		return nil, fmt.Errorf("-only: %w", err)
	}
	for _, s := range shapes() {
		if pattern.MatchString(s.name()) {
			selected = append(selected, s)
		}
	}
	if len(selected) == 0 {
		return nil, fmt.Errorf("-only: no row matches %q", expression)
	}
	return selected, nil
}

// Writes a history to the file, and runs both checkers on it.
func measureBoth(s shape, count int, file string) (p pair, err error) {
	self, err := os.Executable()
	if err != nil {
		return p, err
	}
	out, err := os.Create(file)
	if err != nil {
		return p, err
	}
	defer out.Close()
	generator := exec.Command(self, "generate", s.name(), strconv.Itoa(count))
	generator.Stdout, generator.Stderr = out, os.Stderr
	if err := generator.Run(); err != nil {
		return p, fmt.Errorf("failed to write the history: %w", err)
	}

	arguments := []string{"check", file}
	if s.format != "own" && s.option != "" {
		arguments = append(arguments, "--model", s.option)
	}
	if p.harness, err = fastest(s, harnessLimit, *harness, arguments...); err != nil {
		return p, err
	}

	p.porcupine.verdict = unknown
	if *limit > 0 {
		p.porcupine, err = fastest(s, *limit, self, "porcupine", s.name(), file)
	}
	return p, err
}

// Runs a checker several times, unless it has no answer or takes long.
func fastest(s shape, limit int, program string, arguments ...string) (best measurement, err error) {
	for run := range *runs {
		m, err := measure(limit, program, arguments)
		if err != nil {
			return m, err
		}
		if m.verdict != unknown && (m.verdict == invalid) != s.isInvalid {
			return m, fmt.Errorf("wrong verdict of %s %s", program, arguments[0])
		}

		if run == 0 || m.seconds < best.seconds {
			best = m
		}
		if m.verdict == unknown || m.seconds > 1.5 {
			break
		}
	}
	return best, nil
}

func measure(limit int, program string, arguments []string) (m measurement, err error) {
	// A limit on CPU time gives the same results on a busy machine. At the limit, the kernel sends SIGKILL.
	limited := []string{"-c", `ulimit -t "$0" && exec "$@"`, strconv.Itoa(limit), program}
	command := exec.Command("sh", append(limited, arguments...)...)
	command.Stderr = os.Stderr
	err = command.Run()
	state := command.ProcessState
	if state == nil {
		return m, err
	}

	m.seconds = (state.UserTime() + state.SystemTime()).Seconds()
	m.megabytes = float64(state.SysUsage().(*syscall.Rusage).Maxrss) * 1024 / 1e6
	switch status := state.ExitCode(); {
	case status >= valid && status <= unknown:
		m.verdict = status
	case state.Sys().(syscall.WaitStatus).Signal() == syscall.SIGKILL:
		m.verdict = unknown
	default:
		return m, fmt.Errorf("%s %s: %w", program, arguments[0], err)
	}
	return m, nil
}

func (m measurement) String() string {
	switch {
	case m.seconds == 0:
		return "–"
	case m.verdict == unknown:
		return fmt.Sprintf("no answer after %.1f s, %.0f MB", m.seconds, m.megabytes)
	}
	return fmt.Sprintf("%.2f s, %.0f MB", m.seconds, m.megabytes)
}

// Returns the cells for the time and the memory of the harness, as shares of Porcupine's.
func (p pair) ratios() string {
	if p.harness.verdict == unknown || p.porcupine.seconds == 0 {
		return "– | –"
	}
	bound := ""
	if p.porcupine.verdict == unknown {
		bound = "< "
	}
	seconds := max(0.01, p.harness.seconds/p.porcupine.seconds)
	megabytes := max(0.01, p.harness.megabytes/p.porcupine.megabytes)
	return fmt.Sprintf("%s%.2f | %s%.2f", bound, seconds, bound, megabytes)
}
