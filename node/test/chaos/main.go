package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/localnet/load"
	"github.com/baton-ha/baton/node/test/chaos/internal/nemesis"
	"github.com/baton-ha/baton/node/test/chaos/internal/sandbox"
	"github.com/baton-ha/baton/raftify/pkg/duration"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code, err := start(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "baton-chaos:", err)
	}
	os.Exit(code)
}

// exitUnavailable is the exit status when this machine cannot create a sandbox. It lets callers tell a skipped run from
// a failed run.
const exitUnavailable = 77

// exitInconclusive is the exit status of a run that found no violation, but could not complete every check.
const exitInconclusive = 3

// settings holds the command-line flags.
type settings struct {
	binary   string
	nodes    []int
	duration time.Duration
	seed     uint64
	rate     float64
	short    bool
	soak     bool
	accounts int
	age      int
	only     []string
	out      string
	summary  string
	keep     bool
	hold     time.Duration
	overlap  float64
	injected bool
	rule     string // protocol rule to disable in the binary under test
	mutants  bool
	rtt      time.Duration
	election time.Duration
	command  string // command line that repeats the run
}

func start(ctx context.Context) (int, error) {
	if len(os.Args) > 1 && os.Args[1] == "external" {
		return startExternal(ctx, os.Args[2:])
	}
	s, list, err := parse(os.Args[1:])
	if errors.Is(err, flag.ErrHelp) {
		return 0, nil
	}
	if err != nil {
		return 2, err
	}
	if list {
		for _, k := range nemesis.Kinds() {
			fmt.Printf("%-24s %-8s %d+ nodes  %-15s  %s\n", k.Name, k.Class, k.MinNodes, k.Expect, k.Text)
		}
		return 0, nil
	}
	if !sandbox.Inside() {
		code, err := sandbox.Enter(ctx)
		if errors.Is(err, sandbox.ErrUnavailable) {
			return exitUnavailable, err
		}
		return code, err
	}
	if err := sandbox.Prepare(); err != nil {
		return exitUnavailable, err
	}
	do := run
	if s.mutants {
		do = runMutants
	}
	result, err := do(ctx, s)
	return exitStatus(result, err), err
}

func exitStatus(result checker.Result, err error) int {
	switch {
	case errors.Is(err, sandbox.ErrUnavailable):
		return exitUnavailable
	case err != nil || result == checker.Fail:
		return 1
	case result == checker.Pass:
		return 0
	default:
		return exitInconclusive
	}
}

func parse(args []string) (*settings, bool, error) {
	s := &settings{}
	f := flag.NewFlagSet("baton-chaos", flag.ContinueOnError)
	self, err := os.Executable()
	if err != nil {
		return nil, false, err
	}
	f.StringVar(&s.binary, "baton", filepath.Join(filepath.Dir(self), "baton"), "path of the baton binary to test")
	nodes := f.String("nodes", "3,5", "comma-separated cluster sizes to test in turn")
	f.Var(duration.Flag(&s.duration, 15*time.Minute), "duration",
		"total fault injection time, split evenly between the clusters")
	f.Uint64Var(&s.seed, "seed", 0, "seed for the choice of faults (default: a random seed, which is printed)")
	f.Float64Var(&s.rate, "rate", 120, "target operations per second, across all clients")
	f.BoolVar(&s.short, "short", false, "inject fewer kinds of faults, and end each fault sooner")
	f.BoolVar(&s.soak, "soak", false,
		"look for leaks in the first cluster only, with pruning, replicas, an index and backups (use --duration 1h)")
	f.IntVar(&s.accounts, "accounts", 500_000, "number of accounts that --soak creates before the load starts")
	f.IntVar(&s.age, "age", 0, "number of blocks, and of accounts, that each cluster starts with")
	only := f.String("only", "", "inject only these kinds of faults, separated by commas (see --list)")
	f.StringVar(&s.out, "out", "chaos-report", "output directory for the report")
	f.StringVar(&s.summary, "summary", "", "also write a Markdown summary to this file")
	f.BoolVar(&s.keep, "keep", false,
		"keep logs, traces and data directories in the report's directory even if the run passes")
	f.Var(duration.Flag(&s.hold, 6*time.Second), "hold",
		"maximum duration of each fault, unless the cluster needs longer to adjust to it")
	f.Float64Var(&s.overlap, "overlap", 0.3, "probability that a second fault is injected during a fault")
	f.BoolVar(&s.injected, "injected", false,
		"also inject clock and disk faults; requires a binary built with the faults tag")
	f.BoolVar(&s.mutants, "mutants", false,
		"disable protocol rules one at a time and check that each run fails; requires a binary built with the "+
			"faults tag")
	f.Var(duration.Flag(&s.rtt, 0), "rtt", "round-trip time between any two nodes")
	f.Var(duration.Flag(&s.election, 0), "election-timeout", "election.timeout of all nodes (default: baton's default)")
	list := f.Bool("list", false, "list the kinds of faults and exit")
	f.Usage = func() {
		fmt.Fprintln(f.Output(),
			"usage: baton-chaos [flags]\n\nbaton-chaos injects faults into a real cluster on this machine and checks "+
				"that it upholds its guarantees.\nFor a cluster on other machines, see baton-chaos external --help.")
		f.PrintDefaults()
	}
	if err := f.Parse(args); err != nil {
		return nil, false, err
	}
	if f.NArg() > 0 {
		return nil, false, fmt.Errorf("unexpected argument %q", f.Arg(0))
	}
	for _, text := range strings.Split(*nodes, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n != 3 && n != 5 {
			return nil, false, fmt.Errorf("--nodes is %q; want 3, 5 or 3,5", *nodes)
		}
		s.nodes = append(s.nodes, n)
	}
	if s.soak {
		s.nodes = s.nodes[:1]
	}
	if *only != "" {
		s.only = strings.Split(*only, ",")
		for _, name := range s.only {
			if !slices.ContainsFunc(nemesis.Kinds(), func(k nemesis.Kind) bool { return k.Name == name }) {
				return nil, false, fmt.Errorf("--only: unknown kind of fault %q; --list prints all kinds", name)
			}
		}
	}
	if s.seed == 0 {
		s.seed = rand.Uint64N(1_000_000_000) + 1
	}
	s.command = repeatCommand(f)
	if s.accounts < 1 || s.accounts > load.StartBalance { // one funded account pays 1 to each of them
		return nil, false, fmt.Errorf("--accounts is %d; want 1 to %d", s.accounts, load.StartBalance)
	}
	if s.age < 0 || s.age > maxAge {
		return nil, false, fmt.Errorf("--age is %d; want 0 to %d", s.age, maxAge)
	}
	if s.age > 0 && s.soak {
		return nil, false, errors.New("--age cannot be combined with --soak, which prunes old blocks")
	}
	if s.rtt < 0 || s.rtt > time.Second || s.election < 0 {
		return nil, false, errors.New("--rtt must be between 0 and 1s, and --election-timeout must not be negative")
	}
	if s.duration <= 0 || s.rate <= 0 || s.hold < time.Second || s.overlap < 0 || s.overlap > 1 {
		return nil, false,
			errors.New("--duration and --rate must be positive, --hold at least 1s, --overlap between 0 and 1")
	}
	if s.binary, err = filepath.Abs(s.binary); err != nil {
		return nil, false, err
	}
	if s.out, err = filepath.Abs(s.out); err != nil {
		return nil, false, err
	}
	if s.summary != "" {
		if s.summary, err = filepath.Abs(s.summary); err != nil {
			return nil, false, err
		}
	}
	if _, err := os.Stat(s.binary); err != nil && !*list {
		return nil, false, fmt.Errorf("--baton: %w; build the binary with make build, or set its path", err)
	}
	return s, *list, nil
}

// repeatCommand returns a command line with the seed and every flag that differs from its default. It omits the paths,
// which do not affect the run.
func repeatCommand(f *flag.FlagSet) string {
	command := "baton-chaos"
	f.VisitAll(func(option *flag.Flag) {
		switch value := option.Value.String(); {
		case value == option.DefValue, slices.Contains([]string{"baton", "out", "summary"}, option.Name):
		case value == "true":
			command += " --" + option.Name
		default:
			command += " --" + option.Name + " " + value
		}
	})
	return command
}
