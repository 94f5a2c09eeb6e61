package scenario

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"time"
)

// versions returns the application versions used in a run, latest first.
func (o *Options) versions() []string {
	old := o.App.Version
	versions := []string{old}
	for i := range o.Upgrades {
		versions = append([]string{fmt.Sprintf("%s-next%d", old, i+1)}, versions...)
	}
	return versions
}

// upgrade performs a rolling restart so that every node supports the new application versions. It then switches the
// chain to each version in turn while all nodes keep running.
func (r *run) upgrade(ctx context.Context) error {
	versions := r.opts.versions()
	for _, n := range r.Nodes {
		begin := time.Now()
		if _, err := n.Terminate(ctx, waitTimeout); err != nil {
			return err
		}
		n.Command = append(n.Command, "--versions", strings.Join(versions, ","))
		if err := r.startNode(n, "restarted with the new binary"); err != nil {
			return err
		}
		if err := r.awaitReady(ctx, n); err != nil {
			return err
		}
		r.screen.recordEvent(plain, "%s is ready again; longest pause in payments: %.0f ms", n.ID,
			toMillis(r.load.LongestPause(begin, time.Now())))
	}
	r.expectTerms() // each graceful stop of a leader started a new term
	for i := len(versions) - 2; i >= 0; i-- {
		if err := r.switchVersion(ctx, versions[i]); err != nil {
			return err
		}
	}
	return nil
}

// switchVersion proposes a version, and waits until a payment has been acknowledged under that version.
func (r *run) switchVersion(ctx context.Context, version string) error {
	begin := time.Now()
	cmd := exec.CommandContext(ctx, r.opts.Binary, "upgrade", "propose", "--config", r.Nodes[0].Config,
		"--to", version, "--wait", waitTimeout.String())
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("upgrade propose --to %s: %w: %s", version, err, out)
	}
	if _, err := r.awaitAck(ctx, time.Now()); err != nil {
		return fmt.Errorf("version %s: %w", version, err)
	}
	u := Upgrade{Version: version, PauseMs: toMillis(r.load.LongestPause(begin, time.Now()))}
	r.report.Upgrades = append(r.report.Upgrades, u)
	r.screen.recordEvent(green, "the chain runs version %s; longest pause in payments: %.0f ms", version, u.PauseMs)
	return nil
}
