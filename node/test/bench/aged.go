package main

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/chain"
	"github.com/baton-ha/baton/node/test/bench/internal/load"
)

// agedChainID is the ID of every chain that agechain creates. We refuse other chains, because running a copy of a real
// cluster would fork it.
const agedChainID = "aged"

// runAged compares a copy of an aged cluster with a fresh cluster.
func runAged(ctx context.Context, bed *testbed, args []string) error {
	flags := bed.flags("bench aged", 17400)
	flags.StringVar(&bed.baton, "baton", "bin/baton", "baton binary to measure")
	source := flags.String("cluster", "", "stopped cluster that agechain created with --out; it is not modified")
	keyFile := flags.String("key", "", "key file that was passed to agechain")
	accounts := flags.Int("accounts", 1_000_000, "number of accounts that agechain created")
	var o options
	o.addFlags(flags, "48x1x64,512,1", 15*time.Second)
	o.addCheckpointsFlag(flags)
	if err := bed.open(flags, args); err != nil {
		return err
	}
	if *source == "" || *keyFile == "" {
		return errors.New("--cluster and --key are required")
	}
	key, err := config.Program{Name: "baton"}.LoadKey(*keyFile)
	if err != nil {
		return err
	}
	return bench(ctx, bed, o, func() error {
		s, err := bed.addAged(*source)
		if err != nil {
			return err
		}
		if err := bed.start(ctx, s); err != nil {
			return err
		}
		if err := s.prepareAged(ctx, key, *accounts); err != nil {
			return err
		}
		return bed.startBaton(ctx, "fresh", bed.baton)
	})
}

// addAged adds a copy of the cluster in the directory source. The copy uses the same ports as the original.
func (t *testbed) addAged(source string) (*system, error) {
	program := config.Program{Name: "baton"}
	genesis, err := program.LoadGenesis(filepath.Join(source, "genesis.json"))
	if err != nil {
		return nil, err
	}
	if genesis.ChainID != agedChainID {
		return nil, fmt.Errorf("%s contains chain %q, not a test chain from agechain", source, genesis.ChainID)
	}
	s, _ := t.add("aged")
	s.chainID = agedChainID
	if err := copyCluster(source, t.path(s.name)); err != nil {
		return nil, fmt.Errorf("copy the aged cluster: %w", err)
	}
	for i := range nodes {
		file := filepath.Join(t.path(s.name), fmt.Sprint("node", i+1), "config.json")
		cfg, err := program.Load(file)
		if err != nil {
			return nil, err
		}
		s.Add(file, "http://"+cfg.API.Listen, t.baton, "run", "--config", file)
	}
	return s, nil
}

// prepareAged checks that the recipients already exist, and funds the clients' accounts from the account of key.
func (s *system) prepareAged(ctx context.Context, key ed25519.PrivateKey, accounts int) error {
	var funder api.Account
	path := "/v1/accounts/" + chain.PublicKey(config.PublicKey(key)).String()
	if err := s.Nodes[0].GetJSON(ctx, startTimeout, path, &funder); err != nil {
		return err
	}
	if err := s.useRecipients(ctx, accounts); err != nil {
		return err
	}
	fmt.Printf("the aged cluster has %d blocks, and its clients pay %d accounts at random\n", funder.Height, accounts)
	return load.Fund(ctx, s.chainID, s.addrs()[0], key, funder.Nonce, startBalance)
}

// copyCluster copies a stopped cluster to a new directory. Pebble never modifies its tables, so they are hard-linked if
// both directories are on the same file system.
func copyCluster(from, to string) error {
	return fs.WalkDir(os.DirFS(from), ".", func(path string, entry fs.DirEntry, err error) error {
		source, target := filepath.Join(from, path), filepath.Join(to, path)
		switch {
		case err != nil:
			return err
		case entry.IsDir():
			return os.MkdirAll(target, 0o700)
		case filepath.Ext(path) == ".sst" && os.Link(source, target) == nil:
			return nil
		}
		return copyAndSync(source, target)
	})
}

// copyAndSync copies a file and syncs the copy, so that the kernel does not write it back during a measurement.
func copyAndSync(from, to string) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close() //nolint:errcheck // only read from
	target, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(target, source)
	return errors.Join(err, target.Sync(), target.Close())
}
