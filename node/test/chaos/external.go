package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/test/chaos/internal/external"
	"github.com/baton-ha/baton/raftify/pkg/duration"
)

const externalUsage = `usage: baton-chaos external --api URLS --key FILE --marks FILE [flags]

Sends payments to an existing cluster that runs the built-in ledger, while another program injects
faults. Once payments are flowing, it creates the marks file. Append three lines for each fault:

  NAME                just before you inject the fault
  expect EXPECTATION  once it is in effect; then let it last for at least 10 s
  heal                just before you heal it

The expectations are:

  serves              every client completes a new payment, and payments keep flowing
  keeps-leader        as serves, and there is no election
  replaces-leader     as serves, a new leader is elected, and healing causes no election; the old
                      leader must step down, which is checked only if its API is reachable

A needless election makes the test inconclusive, because a busy machine can cause it.

Append "end" once the cluster has recovered from the last fault. baton-chaos then prints each fault's
result and longest client wait, and checks every receipt on every node. It exits with status 0 if the
test passed, 1 if it failed, and 3 if it was inconclusive. scripts/ansible/chaos.yml does all of this
for you.
`

// externalFlags holds the command-line flags of `baton-chaos external`.
type externalFlags struct {
	urls, keyFile, tokenFile, caFile string
}

// startExternal runs `baton-chaos external`, and returns the exit status.
func startExternal(ctx context.Context, args []string) (int, error) {
	var (
		e   externalFlags
		cfg external.Config
	)
	f := flag.NewFlagSet("baton-chaos external", flag.ContinueOnError)
	f.StringVar(&e.urls, "api", "", "API URLs of all nodes, separated by commas")
	f.StringVar(&e.keyFile, "key", "", fmt.Sprintf("key file of an account that pays %d for the run", external.Cost))
	f.StringVar(&e.tokenFile, "token-file", "", "file with a token that has the scopes submit and read")
	f.StringVar(&e.caFile, "ca", "", "file with the CA certificate of the nodes (default: the system's CAs)")
	f.StringVar(&cfg.Marks, "marks", "", "marks file to create")
	f.Float64Var(&cfg.Rate, "rate", 50, "target payments per second, across all clients")
	f.Var(duration.Flag(&cfg.Silence, 10*time.Minute), "silence", "give up if no line is appended for this long")
	f.Usage = func() {
		fmt.Fprint(f.Output(), externalUsage, "\n")
		f.PrintDefaults()
	}
	switch err := f.Parse(args); {
	case errors.Is(err, flag.ErrHelp):
		return 0, nil
	case err != nil:
		return 2, err
	case f.NArg() > 0:
		return 2, fmt.Errorf("unexpected argument %q", f.Arg(0))
	case e.urls == "" || e.keyFile == "" || cfg.Marks == "":
		return 2, errors.New("--api, --key and --marks are required")
	case cfg.Rate <= 0 || cfg.Silence <= 0:
		return 2, errors.New("--rate and --silence must be positive")
	}
	if err := e.load(&cfg); err != nil {
		return 2, err
	}
	result, err := external.Run(ctx, cfg, os.Stdout)
	return exitStatus(result, err), err
}

// load reads the files that the flags name into cfg.
func (e *externalFlags) load(cfg *external.Config) (err error) {
	cfg.URLs, cfg.HTTP = strings.Split(e.urls, ","), client.DefaultHTTP()
	if cfg.Payer, err = (config.Program{Name: "baton"}).LoadAccountKey(e.keyFile); err != nil {
		return fmt.Errorf("--key: %w", err)
	}
	if e.tokenFile != "" {
		token, err := os.ReadFile(e.tokenFile)
		if err != nil {
			return fmt.Errorf("--token-file: %w", err)
		}
		cfg.Token = strings.TrimSpace(string(token))
	}
	if e.caFile != "" {
		pem, err := os.ReadFile(e.caFile)
		if err != nil {
			return fmt.Errorf("--ca: %w", err)
		}
		roots := x509.NewCertPool()
		if !roots.AppendCertsFromPEM(pem) {
			return fmt.Errorf("--ca: %s contains no certificate", e.caFile)
		}
		cfg.HTTP.Transport.(*http.Transport).TLSClientConfig = &tls.Config{RootCAs: roots}
	}
	return nil
}
