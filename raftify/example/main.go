package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/baton-ha/baton/raftify/core"
	"github.com/baton-ha/baton/raftify/driver"
)

// line is one step of the job.
type line struct {
	ID    core.NodeID `json:"id"`
	Term  core.Term   `json:"term"`
	Step  int         `json:"step"`
	At    int64       `json:"at"`    // Unix nanoseconds
	Until int64       `json:"until"` // end of the lease, unless it was given up for a leadership transfer
	End   bool        `json:"end"`   // not a step: the job has noticed the end of its leadership
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:], os.Stderr)
	stop()
	if err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "example:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string, stderr io.Writer) error {
	fs := flag.NewFlagSet("example", flag.ContinueOnError)
	fs.SetOutput(stderr)
	config := fs.String("config", "raftify.json", "the node's raftify.json")
	data := fs.String("data", "", "folder for the node's vote")
	out := fs.String("out", "", "file that the job writes to")
	every := fs.Duration("every", 5*time.Millisecond, "time between two steps of the job")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if *data == "" || *out == "" {
		return errors.New("-data and -out are required")
	}
	cfg, err := driver.LoadConfig(*config)
	if err != nil {
		return err
	}
	return driver.Run(ctx, *data, driver.Options{Config: cfg}, func(lead *driver.Leadership) error {
		return job(lead, cfg.ID, *out, *every)
	})
}

// job runs while this process leads.
func job(lead *driver.Leadership, id core.NodeID, out string, every time.Duration) error {
	f, err := os.OpenFile(out, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // the reader detects an incomplete line
	lines := json.NewEncoder(f)
	tick := time.NewTicker(every)
	defer tick.Stop()
	for step := 1; ; step++ {
		select {
		case <-lead.Done():
		case <-tick.C:
		}
		// The wall clock is read before the lease. Time that passes in between makes the claim shorter.
		at := time.Now()
		left := lead.Left()
		l := line{
			ID: id, Term: lead.Term, Step: step, At: at.UnixNano(), Until: at.Add(left).UnixNano(),
			End: left == 0,
		}
		if err := lines.Encode(l); err != nil || l.End {
			return err
		}
	}
}
