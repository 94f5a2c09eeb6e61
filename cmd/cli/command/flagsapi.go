package command

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/admin"
	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
)

// APIFlags select the nodes whose API a command uses.
type APIFlags struct {
	program *Program
	urls    []string
	config  string
	token   TokenFlag
	timeout time.Duration
	chain   client.Chain  // known parts of the chain's identity
	signers block.Signers // for commands that verify
}

// Add adds the flags. Commands for accounts do not have --config, because their users have no node.
func (f *APIFlags) Add(cmd *cobra.Command, p *Program, withConfig bool, timeout time.Duration) {
	f.program = p
	cmd.Flags().StringSliceVar(&f.urls, "api", nil, "API addresses of one or more nodes: http://host:port[,...]")
	cmd.Flags().DurationVar(&f.timeout, "timeout", timeout, "how long to retry")
	f.token.Add(cmd, p)
	if withConfig {
		addConfig(cmd, &f.config)
		cmd.MarkFlagsMutuallyExclusive("api", "config")
	} else {
		cobra.CheckErr(cmd.MarkFlagRequired("api"))
	}
}

// Open returns the client and the context for the command. The caller must call done.
func (f *APIFlags) Open(parent context.Context) (ctx context.Context, c *client.Client, done func(), err error) {
	if f.timeout <= 0 {
		return nil, nil, nil, fmt.Errorf("--timeout is %v: want more than 0s", f.timeout)
	}
	urls, opts := f.urls, client.Options{Chain: f.chain, Signers: f.signers}
	if opts.Token, err = f.token.Secret(); err != nil {
		return nil, nil, nil, err
	}
	if f.config != "" {
		cfg, err := f.program.Load(f.config)
		if err != nil {
			return nil, nil, nil, err
		}
		urls = []string{localURL(cfg.API.Listen)}
		if cfg.API.Auth != "" && opts.Token == "" { // the operator needs no token at the admin socket
			urls[0] = "http://admin"
			opts.HTTP = admin.Client(cfg.Paths().DataDir)
		} else if path := cfg.Paths().TLSCert; path != "" {
			if opts.HTTP, err = nodeHTTPClient(path); err != nil {
				return nil, nil, nil, err
			}
			urls[0] = "https" + strings.TrimPrefix(urls[0], "http")
		}
	}
	c, err = client.New(urls, opts)
	if err != nil {
		return nil, nil, nil, fmt.Errorf("--api: %w", err)
	}
	ctx, cancel := context.WithTimeout(parent, f.timeout)
	return ctx, c, func() { cancel(); c.Close() }, nil
}

// nodeHTTPClient returns a client for the node on this host. It accepts exactly the certificate in the node's config,
// whose names need not include the local address.
func nodeHTTPClient(path string) (*http.Client, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("api.tls_cert: %w", err)
	}
	first, _ := pem.Decode(text)
	if first == nil {
		return nil, fmt.Errorf("api.tls_cert: %s has no certificate", path)
	}
	t := http.DefaultTransport.(*http.Transport).Clone()
	t.Proxy = nil
	t.TLSClientConfig = &tls.Config{
		MinVersion:         tls.VersionTLS12,
		InsecureSkipVerify: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			if !bytes.Equal(s.PeerCertificates[0].Raw, first.Bytes) {
				return fmt.Errorf("the node does not use the certificate in %s: reload the node", path)
			}
			return nil
		},
	}
	return &http.Client{Transport: t}, nil
}

// localURL returns the URL of a listener on this host.
func localURL(listen string) string {
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return "http://" + listen
	}
	if ip, err := netip.ParseAddr(host); host == "" || (err == nil && ip.IsUnspecified()) {
		host = "127.0.0.1"
		if err == nil && ip.Is6() {
			host = "::1"
		}
	}
	return "http://" + net.JoinHostPort(host, port)
}

// Bridges returns the bridges of the chain.
func (f *APIFlags) Bridges(ctx context.Context) (api.Bridges, error) {
	ctx, c, done, err := f.Open(ctx)
	if err != nil {
		return api.Bridges{}, err
	}
	defer done()
	return c.Bridges(ctx)
}

// TokenFlag is the flag --token.
type TokenFlag struct {
	program *Program
	text    string
}

// Add adds the flag.
func (f *TokenFlag) Add(cmd *cobra.Command, p *Program) {
	f.program = p
	cmd.Flags().StringVar(&f.text, "token", "",
		"token for the API, or file:PATH, which other users cannot see (default $"+p.EnvName("token")+")")
}

// Secret returns the token, "" for none.
func (f *TokenFlag) Secret() (string, error) {
	text := cmp.Or(f.text, os.Getenv(f.program.EnvName("token")))
	if text == "" {
		return "", nil
	}
	secret, err := f.program.Token(text)
	if err != nil {
		return "", fmt.Errorf("--token: %w", err)
	}
	return secret, nil
}
