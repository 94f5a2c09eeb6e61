package replica

import (
	"context"
	"errors"
	"fmt"

	"github.com/rs/zerolog"

	"github.com/baton-ha/baton/blockstore"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/api/wire"
	"github.com/baton-ha/baton/node/catchup"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/execution"
	"github.com/baton-ha/baton/node/repair"
	"github.com/baton-ha/baton/raftify/driver"
)

// Config configures a Replica. Start from DefaultConfig.
type Config struct {
	ID      string
	DataDir string // all durable data; no other program may write there
	Genesis *chain.Genesis
	// Apps are the code versions that this node can execute. None stands for the built-in ledger.
	Apps []chain.App
	// Upstream are the URLs of the APIs of processors. One working URL is enough.
	Upstream []string
	// Sync.Sources are the URLs of the processors' read-only listeners for states and blocks.
	Sync      catchup.Config
	API       api.Config
	Limits    execution.Limits
	Retention execution.Retention
	Scrub     repair.ScrubConfig
	// Status receives a text about the progress every two seconds while New migrates an older data folder. It may be
	// nil.
	Status func(string)
	// Reload, if not nil, reads the config files again for the admin socket and applies what may change: SetRateLimit,
	// SetCertificate.
	Reload func(ctx context.Context, req wire.ReloadRequest) (wire.Reloaded, error)
	// SupervisorPID is the process that restarts this one, 0 for none. It is part of the status.
	SupervisorPID int
	Logger        zerolog.Logger
	// Net and Disk replace the network and the disk of the machine. Tests use that to run a replica in virtual time;
	// with another network it has no admin socket. Both may be nil.
	Net  driver.Network
	Disk blockstore.FS
}

// DefaultConfig returns a Config without id, folder, genesis and addresses.
func DefaultConfig() Config {
	return Config{
		API: api.DefaultConfig(), Limits: execution.DefaultLimits(), Retention: execution.DefaultRetention(),
		Scrub: repair.DefaultScrubConfig(), Sync: catchup.DefaultConfig(), Logger: zerolog.Nop(),
	}
}

// Validate reports every problem of c.
func (c *Config) Validate() error {
	errs := []error{c.Limits.Validate(), c.Retention.Validate(), c.Scrub.Validate(), c.Sync.Validate()}
	if c.Genesis == nil {
		errs = append(errs, errors.New("a replica needs a genesis"))
	}
	if len(c.Upstream) == 0 {
		errs = append(errs, errors.New("upstream: a replica needs the API of at least one processor"))
	}
	if len(c.Sync.Sources) == 0 {
		errs = append(errs,
			errors.New("sync sources: a replica needs the read-only listener of at least one processor"))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("replica: %w", err)
	}
	return nil
}
