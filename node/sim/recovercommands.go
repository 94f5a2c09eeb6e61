package sim

import (
	"context"
	"errors"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin/recovery"
)

// This file runs the commands of `recover` on a machine, and the standby in the place of its node.

// recoveryConfig returns the settings of a process on the machine.
func (m *machine) recoveryConfig(p *process) recovery.Config {
	cfg, err := p.configure(*m.config).Recovery()
	if err != nil {
		panic(err) // nodes have run with this genesis
	}
	m.c.breakRules(&cfg)
	return cfg
}

// recoverStart runs `recover start` on a machine whose node is stopped.
func (m *machine) recoverStart(o recovery.Options) (*recovery.Formation, error) {
	p := m.newProcess()
	defer p.host.Kill(false)
	return recovery.Start(context.Background(), m.recoveryConfig(p), o)
}

// keep runs `recover keep` on a machine whose node runs or stands by.
func (m *machine) keep() error { return recovery.Keep(context.Background(), m.recoveryConfig(m.run)) }

// show runs `recover show`.
func (m *machine) show() *recovery.Overview {
	p := m.run
	if p == nil {
		p = m.newProcess()
		defer p.host.Kill(false)
	}
	o, err := recovery.Show(context.Background(), m.recoveryConfig(p))
	if err != nil {
		m.c.problem("recover show on %s: %v", m.id, err)
		return recovery.NewOverview(&recovery.NodeStatus{}, false)
	}
	return o
}

// serveOrStandBy runs the node of a process, and a standby in its place whenever it must not run.
func (m *machine) serveOrStandBy(ctx context.Context, p *process) error {
	for ctx.Err() == nil {
		if err := m.serve(ctx, p); !errors.Is(err, recovery.ErrStandby) {
			return err
		}
		p.mu.Lock()
		p.server = nil
		p.mu.Unlock()
		s, err := recovery.NewStandby(ctx, m.recoveryConfig(p))
		if err != nil {
			return err
		}
		p.standby.Store(s)
		err = s.Run(ctx)
		p.standby.Store(nil)
		if err != nil {
			return err
		}
	}
	return nil
}

// waiting returns what the standby of the machine waits for, "" if none runs.
func (m *machine) waiting() string {
	m.mu.Lock()
	p := m.run
	m.mu.Unlock()
	if p == nil {
		return ""
	}
	if s := p.standby.Load(); s != nil {
		return s.Waiting()
	}
	return ""
}

// height returns the final height of the running node or replica, 0 if there is none.
func (m *machine) height() block.Height {
	if s := m.server(); s != nil {
		return s.Latest(context.Background())
	}
	return 0
}
