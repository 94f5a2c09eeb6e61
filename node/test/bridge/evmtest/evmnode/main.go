// Command evmnode runs a local go-ethereum chain for trying out a bridge. When it is ready, it prints the URL to pass
// to `baton bridge deploy --rpc`. Its private keys are publicly known, so never use them anywhere else.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/test/bridge/devchain"
	"github.com/baton-ha/baton/node/test/bridge/evmtest"
)

func main() {
	listen := flag.String("listen", "127.0.0.1:0", "address on which to serve JSON-RPC")
	period := flag.Duration("period", 200*time.Millisecond, "interval between blocks")
	rules := flag.String("rules", string(evmtest.Current), "hard fork: osaka or next")
	keys := flag.String("keys", "", "directory in which to write the key files of the funded accounts")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	err := writeKeys(*keys)
	if err == nil {
		err = run(ctx, *listen, *period, evmtest.Rules(*rules))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "evmnode:", err)
		os.Exit(1)
	}
}

// writeKeys writes the funded accounts' key files to dir, skipping files that already exist. It does nothing if dir is
// empty.
func writeKeys(dir string) error {
	if dir == "" {
		return nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	for i := range devchain.Keys {
		path := filepath.Join(dir, fmt.Sprintf("account%d.json", i))
		err := config.WriteSecretFile(path, config.EncodeWalletKey(devchain.Key(i)))
		if err != nil && !errors.Is(err, os.ErrExist) {
			return err
		}
	}
	return nil
}

func run(ctx context.Context, listen string, period time.Duration, rules evmtest.Rules) error {
	n, err := evmtest.Start(rules)
	if err != nil {
		return err
	}
	defer n.Close() //nolint:errcheck // the chain is only in memory
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", listen)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: n, ReadHeaderTimeout: 10 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(l) }()
	fmt.Printf("http://%s\n", l.Addr())
	blocks := time.NewTicker(period)
	defer blocks.Stop()
	for {
		select {
		case <-ctx.Done():
			return server.Close()
		case err := <-failed:
			return errors.Join(errors.New("serve"), err)
		case <-blocks.C:
			n.Mine()
		}
	}
}
