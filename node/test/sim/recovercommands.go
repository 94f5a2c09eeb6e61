package sim

import (
	"context"
	"errors"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/internal/recovery"
)

// This file simulates the `recover` commands on a machine, and runs the machine's node in halted mode when necessary.

// recoveryConfig returns the config for running a `recover` command or a halted node in process p.
func (m *machine) recoveryConfig(p *process) recovery.Config {
	cfg, err := p.configure(*m.config).Recovery()
	if err != nil {
		panic(err) // cannot happen: nodes have already run with this genesis
	}
	m.c.breakRules(&cfg)
	return cfg
}

// recoverStart runs `recover start` on a machine whose node is stopped.
func (m *machine) recoverStart(o recovery.Options) (*recovery.Formation, error) {
	p := m.newProcess()
	defer p.host.Kill(false)
	if len(o.Sources) > 0 {
		m.blocks.reset() // a source may replace the directory's chain
	}
	return recovery.Start(context.Background(), m.recoveryConfig(p), o)
}

// recoverKeep runs `recover keep` on a machine whose node is running or halted.
func (m *machine) recoverKeep() error {
	return recovery.Keep(context.Background(), m.recoveryConfig(m.run))
}

// recoverShow runs `recover show`.
func (m *machine) recoverShow() *recovery.Overview {
	p := m.run
	if p == nil {
		p = m.newProcess()
		defer p.host.Kill(false)
	}
	o, err := recovery.Show(context.Background(), m.recoveryConfig(p))
	if err != nil {
		m.c.reportProblem("recover show on %s: %v", m.id, err)
		return recovery.NewOverview(&recovery.NodeStatus{}, false)
	}
	return o
}

// serveOrHalt runs the process's node, switching to a recovery.HaltedNode for as long as the node is halted.
func (m *machine) serveOrHalt(ctx context.Context, p *process) error {
	for ctx.Err() == nil {
		if err := m.serve(ctx, p); !errors.Is(err, recovery.ErrHalted) {
			return err
		}
		p.mu.Lock()
		p.server = nil
		p.mu.Unlock()
		s, err := recovery.NewHaltedNode(ctx, m.recoveryConfig(p))
		if err != nil {
			return err
		}
		p.halted.Store(s)
		err = s.Run(ctx)
		p.halted.Store(nil)
		if err != nil {
			return err
		}
	}
	return nil
}

// haltReason returns the reason why the machine's node is halted, or "" if it is not halted.
func (m *machine) haltReason() string {
	m.mu.Lock()
	p := m.run
	m.mu.Unlock()
	if p == nil {
		return ""
	}
	if s := p.halted.Load(); s != nil {
		return s.HaltReason()
	}
	return ""
}

// height returns the final height of the running node or replica, or 0 if none is running.
func (m *machine) height() block.Height {
	if s := m.server(); s != nil {
		return s.Latest(context.Background())
	}
	return 0
}
