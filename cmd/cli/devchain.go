package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/bridge/devchain"
)

func newDevchainCmd() *cobra.Command {
	var (
		cfg          devchain.Config
		listen, keys string
	)
	cmd := &cobra.Command{
		Use: "devchain [--listen ADDRESS] [--keys DIR]", Short: "Run a small external chain, to try bridges",
		Args: cobra.NoArgs,
		Long: "devchain serves the part of Ethereum's JSON-RPC that bridges use, with Ether, one ERC-20 token\n" +
			"and the contract of the bridge. There is no virtual machine. Its private keys are public: never\n" +
			"use them anywhere else.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			// first: a second process must not touch the file
			l, err := new(net.ListenConfig).Listen(cmd.Context(), "tcp", listen)
			if err != nil {
				return fmt.Errorf("--listen: %w", err)
			}
			defer l.Close() //nolint:errcheck // the server has closed it, unless there was an error
			c, err := devchain.New(cfg)
			if err != nil {
				return err
			}
			defer c.Close() //nolint:errcheck // each block was written before it counted
			if keys != "" {
				if err := writeDevKeys(keys); err != nil {
					return err
				}
			}
			server := &http.Server{Handler: c, ReadHeaderTimeout: 10 * time.Second}
			served := make(chan error, 1)
			go func() { served <- server.Serve(l) }()
			if err := printf(cmd, "chain %d at http://%s; the token is %s\n", devchain.ChainID, l.Addr(),
				devchain.Token); err != nil {
				return err
			}
			ctx, end := context.WithCancel(cmd.Context())
			defer end()
			go func() {
				if err := <-served; !errors.Is(err, http.ErrServerClosed) {
					end()
				}
			}()
			err = c.Run(ctx)
			return errors.Join(err, server.Close())
		},
	}
	f := cmd.Flags()
	f.StringVar(&listen, "listen", "127.0.0.1:8545", "address and port")
	f.StringVar(&cfg.File, "file", "", "file that keeps the chain (default: only in memory)")
	f.DurationVar(&cfg.Period, "period", 200*time.Millisecond, "time between two blocks")
	f.StringVar(&keys, "keys", "", "folder in which to write the key files of the funded accounts")
	return cmd
}

// writeDevKeys writes the key files that dir does not have yet. These keys are public.
func writeDevKeys(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("--keys: %w", err)
	}
	for i := range devchain.Keys {
		path := filepath.Join(dir, "account"+strconv.Itoa(i)+".json")
		if err := config.WriteSecretFile(path, config.EncodeWalletKey(devchain.Key(i))); err != nil &&
			!errors.Is(err, os.ErrExist) {
			return fmt.Errorf("--keys: %w", err)
		}
	}
	return nil
}
