package dev

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"syscall"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/chain"
)

// Balance is the initial balance of each funded account, in the native asset.
const Balance = "1000000"

// AccountNames returns the names of the funded accounts.
func AccountNames() []string { return []string{"alice", "bob"} }

// workerName is the name of the account that signs for an application's chain.Worker.
const workerName = "worker"

// accountKey derives a key from a name, so that the accounts are the same in every run. apptest derives the same keys.
func accountKey(name string) ed25519.PrivateKey {
	seed := sha256.Sum256([]byte("baton/apptest " + name))
	return ed25519.NewKeyFromSeed(seed[:])
}

// Account returns the account with the given name. Anybody can sign for it, so it must not be used on other chains.
func Account(name string) chain.PublicKey { return chain.PublicKey(config.PublicKey(accountKey(name))) }

// Chain describes a running development chain.
type Chain struct {
	Dir  string   `json:"dir"`  // absolute path
	URLs []string `json:"urls"` // API address of each node
}

// KeyFile returns the path of a funded account's key.
func (c Chain) KeyFile(name string) string { return filepath.Join(c.Dir, name+".json") }

// registryDir returns the directory that contains a file for each of the user's development chains. A file is valid
// only while it is locked, so a chain that was killed is never mistaken for whatever uses its ports later.
func registryDir(program string) (string, error) {
	if state := os.Getenv("XDG_STATE_HOME"); filepath.IsAbs(state) {
		return filepath.Join(state, program, "dev"), nil
	}
	home, err := os.UserHomeDir()
	return filepath.Join(home, ".local", "state", program, "dev"), err
}

// registerChain makes [RunningChains] return c until unregister is called or the process exits.
func registerChain(program string, c Chain) (unregister func(), err error) {
	dir, err := registryDir(program)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	f, err := os.CreateTemp(dir, "")
	if err != nil {
		return nil, err
	}
	path := f.Name() + ".json"
	unregister = func() { _, _ = os.Remove(path), f.Close() }
	if err := errors.Join(syscall.Flock(int(f.Fd()), syscall.LOCK_EX), json.NewEncoder(f).Encode(c),
		os.Rename(f.Name(), path)); err != nil {
		unregister()
		return nil, err
	}
	return unregister, nil
}

// RunningChains returns the development chains of the named program that the current user is running.
func RunningChains(program string) (chains []Chain) {
	dir, err := registryDir(program)
	if err != nil {
		return nil
	}
	entries, _ := os.ReadDir(dir) // the directory exists only after the first run
	for _, entry := range entries {
		if filepath.Ext(entry.Name()) != ".json" {
			continue
		}
		if c, ok := readRegistration(filepath.Join(dir, entry.Name())); ok {
			chains = append(chains, c)
		}
	}
	return chains
}

// readRegistration returns the chain that a file describes, or removes the file if the chain is no longer running.
func readRegistration(path string) (c Chain, ok bool) {
	f, err := os.Open(path)
	if err != nil {
		return c, false
	}
	defer f.Close() //nolint:errcheck // only read from
	if err = syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB); err == nil {
		_ = os.Remove(path)
	}
	ok = errors.Is(err, syscall.EWOULDBLOCK) && json.NewDecoder(f).Decode(&c) == nil && len(c.URLs) > 0
	return c, ok
}
