package scenario

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/provision"
	"github.com/baton-ha/baton/config/settings"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/localnet"
)

// Options configure a run of the demo.
type Options struct {
	// Program is the program's name, and Binary is the path of the executable that runs the nodes. App is the latest
	// code version of its application.
	Program config.Program
	Binary  string
	App     chain.App
	// Section is the application's section of the genesis file. Nil means none.
	Section json.RawMessage
	// Dir is the directory for the cluster's files. It must be empty or not exist, and is kept after the run. If Dir
	// is not set, a temporary directory is used, which is removed unless Keep is set or the run finds problems.
	Dir  string
	Keep bool
	// Nodes is the number of nodes, 3 or 5.
	Nodes int
	// Kills is how many times the leader is killed. The kills are spread evenly over Duration, which is the minimum
	// time for which payments are sent.
	Kills    int
	Duration time.Duration
	// Upgrades is the number of application upgrades to perform during the run. See [Report.Upgrades].
	Upgrades int
	// Clients is the number of accounts. Each makes one payment at a time.
	Clients int
	// BasePort is the first port. 0 selects free ports.
	BasePort int
}

// DefaultOptions returns the options that `make run` uses. The caller must still set Binary.
func DefaultOptions(program config.Program, app chain.App) Options {
	return Options{Program: program, App: app, Nodes: 3, Kills: 2, Duration: 12 * time.Second, Clients: 12}
}

// Validate reports all invalid options in a single joined error.
func (o Options) Validate() error {
	var p settings.Problems
	isTransfer := func(m chain.MessageType) bool { return m.Name == "transfer" }
	if !slices.ContainsFunc(o.App.Handlers.Messages(), isTransfer) {
		p = append(p, fmt.Errorf("the demo sends payments, but the application %s has no message type transfer: "+
			"add chain.Transfers() to its handlers", o.App.Name))
	}
	if o.Nodes != 3 && o.Nodes != 5 {
		p.Add("--nodes", o.Nodes, "3 or 5, so that a majority survives the leader")
	}
	p.CheckRange("--kills", o.Kills, 0, 1000)
	p.CheckRange("--upgrade", o.Upgrades, 0, 100)
	if o.Duration < 100*time.Millisecond || o.Duration > time.Hour {
		p.Add("--duration", o.Duration, "100ms to 1h")
	}
	p.CheckRange("--clients", o.Clients, 2, 1000)
	if o.BasePort != 0 {
		p.CheckRange("--base-port", o.BasePort, 1024, 65535-localnet.PortStep*5)
	}
	return errors.Join(p...)
}

// directory returns the directory for the files of a run.
func (o *Options) directory() (string, error) {
	if o.Dir != "" {
		if entries, err := os.ReadDir(o.Dir); err == nil && len(entries) > 0 {
			return "", fmt.Errorf("--dir %s: %w; choose a new directory", o.Dir, provision.ErrNotEmpty)
		}
		return o.Dir, nil
	}
	return os.MkdirTemp("", o.Program.Name+"-demo-")
}

// removeDir removes a run's directory, unless the options ask to keep it or it is needed to analyse a failed run. If
// the directory is kept, its path is stored in *kept.
func (o *Options) removeDir(ctx context.Context, dir string, ok bool, kept *string) error {
	if o.Keep || o.Dir != "" || ctx.Err() == nil && !ok {
		*kept = dir
		return nil
	}
	return os.RemoveAll(dir)
}

// errProblems is returned when a run completes but its checks find a violated guarantee. The report contains the
// details.
var errProblems = errors.New("the cluster violated its guarantees")

// errInterrupted is returned when a run was interrupted.
var errInterrupted = errors.New("interrupted; the nodes are stopped")

// Run starts a cluster, runs the whole demo and returns a report. The report is nil only if nothing was started. The
// error reports that the checks failed, or describes what else went wrong. Cancelling ctx stops the run.
// No child process is left running when Run returns.
func Run(ctx context.Context, opts Options, screen *Screen) (*Report, error) {
	if err := opts.Validate(); err != nil {
		return nil, err
	}
	screen.begin()
	dir, err := opts.directory()
	if err != nil {
		return nil, err
	}
	r := &run{opts: opts, screen: screen, dir: dir, report: newReport(opts)}
	err = r.execute(ctx)
	screen.clearStatus()
	if err != nil {
		r.report.Problems = append(r.report.Problems, err.Error())
	}
	problems := len(r.report.Problems)
	r.report.OK = problems == 0
	r.report.Events = screen.pastEvents()
	err = errors.Join(err, opts.removeDir(ctx, dir, r.report.OK, &r.report.Dir))
	switch {
	case ctx.Err() != nil:
		return r.report, errInterrupted
	case err == nil && problems > 0:
		err = fmt.Errorf("%w: %s", errProblems, r.report.Problems[0])
		if problems > 1 {
			err = fmt.Errorf("%w; and %d more", err, problems-1)
		}
	}
	screen.printSummary(r.report)
	return r.report, err
}
