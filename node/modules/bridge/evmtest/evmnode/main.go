// Command evmnode runs go-ethereum in place of `baton devchain`, with the same accounts, token and paths. It prints its
// URL when it is ready, for the flag --rpc of `baton bridge deploy`.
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
	"syscall"
	"time"

	"github.com/baton-ha/baton/node/modules/bridge/evmtest"
)

func main() {
	listen := flag.String("listen", "127.0.0.1:0", "address of the JSON-RPC")
	period := flag.Duration("period", 200*time.Millisecond, "time between two blocks")
	rules := flag.String("rules", string(evmtest.Current), "hard fork: osaka or next")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := run(ctx, *listen, *period, evmtest.Rules(*rules)); err != nil {
		fmt.Fprintln(os.Stderr, "evmnode:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, listen string, period time.Duration, rules evmtest.Rules) error {
	n, err := evmtest.Start(rules)
	if err != nil {
		return err
	}
	defer n.Close()
	l, err := net.Listen("tcp", listen)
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
