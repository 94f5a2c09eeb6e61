package cmdutil

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/config"
	"github.com/baton-ha/baton/config/shellquote"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/internal/transport/admin"
	"github.com/baton-ha/baton/raftify/pkg/duration"
)

// APIFlags are the flags that select the nodes to which a command sends API requests.
type APIFlags struct {
	Program *Program
	URLs    []string
	Config  string
	Timeout time.Duration
	Chain   client.Chain  // the parts of the chain's identity that the user supplied
	Signers block.Signers // set by commands that verify block signatures

	token tokenFlag
}

// Add registers the flags on cmd. If withConfig is true, --config can be used instead of --api. Commands that send
// an account holder's transactions pass false, because those users do not run a node.
func (f *APIFlags) Add(cmd *cobra.Command, p *Program, withConfig bool, timeout time.Duration) {
	f.Program = p
	cmd.Flags().StringSliceVar(&f.URLs, "api", nil,
		"API addresses of one or more nodes: http://host:port[,...] (default: the chain of a running dev command)")
	cobra.CheckErr(cmd.Flags().SetAnnotation("api", defaultAnnotation, []string{}))
	cmd.Flags().Var(duration.Flag(&f.Timeout, timeout), "timeout", "how long to retry")
	f.token.Add(cmd, p)
	if withConfig {
		AddConfigFlag(cmd, &f.Config)
		cmd.MarkFlagsMutuallyExclusive("api", "config")
	} else {
		cobra.CheckErr(cmd.MarkFlagRequired("api"))
	}
}

// AddOptional registers the flags for a command that works offline unless --api is set.
func (f *APIFlags) AddOptional(cmd *cobra.Command, p *Program, timeout time.Duration) {
	f.Program = p
	cmd.Flags().StringSliceVar(&f.URLs, "api", nil, "API addresses of one or more nodes: http://host:port[,...]")
	cmd.Flags().Var(duration.Flag(&f.Timeout, timeout), "timeout", "how long to retry")
	f.token.Add(cmd, p)
}

// Open returns a client for the selected nodes, and a context that expires after --timeout. The caller must call done.
func (f *APIFlags) Open(parent context.Context) (ctx context.Context, c *client.Client, done func(), err error) {
	if f.Timeout <= 0 {
		return nil, nil, nil, fmt.Errorf("--timeout is %v: want more than 0s", f.Timeout)
	}
	urls, opts := f.URLs, client.Options{Chain: f.Chain, Signers: f.Signers}
	if f.Config != "" {
		// Use the admin socket, which works without a token, a certificate or network access.
		cfg, err := f.Program.Load(f.Config)
		if err != nil {
			return nil, nil, nil, err
		}
		urls = []string{"http://admin"}
		opts.HTTP = admin.NewHTTPClient(cfg.Paths().DataDir)
	} else if opts.Token, err = f.token.secret(); err != nil {
		return nil, nil, nil, err
	}
	c, err = client.New(urls, opts)
	if err != nil {
		return nil, nil, nil, fmt.Errorf("--api: %w", err)
	}
	ctx, cancel := context.WithTimeout(parent, f.Timeout)
	return ctx, c, func() { cancel(); c.Close() }, nil
}

// IsLocal reports whether the nodes are a development chain, or are all on loopback and are sent no token. A token
// indicates a real cluster, which may be reached through a tunnel or from one of its own machines.
func (f *APIFlags) IsLocal() bool {
	if f.Program.devChain != nil {
		return true
	}
	token, err := f.token.secret()
	return err == nil && token == "" && !slices.ContainsFunc(f.URLs, func(text string) bool {
		u, err := url.Parse(text)
		return err != nil || !config.IsLoopback(u.Hostname())
	})
}

// CommandLine returns the current command for an error message, quoted for a shell and with a placeholder for the
// token. It returns false if printing the error would alter an argument, such as one with a line break. Call it only
// after [APIFlags.Open], which refuses addresses that contain credentials.
func (f *APIFlags) CommandLine() (string, bool) {
	const placeholder = "TOKEN"
	words := []string{f.Program.Name}
	token := f.token.text
	hide := token != "" && !strings.HasPrefix(strings.TrimSpace(token), config.FilePrefix)
	for _, arg := range f.Program.Args {
		switch {
		case hide && arg == token:
			words = append(words, placeholder)
		case hide && arg == "--token="+token:
			words = append(words, "--token", placeholder)
		default:
			words = append(words, shellquote.Word(arg))
		}
	}
	command := strings.Join(words, " ")
	return command, OneLine(errors.New(command)) == command
}

// tokenFlag is the --token flag, which supplies a bearer token for the API.
type tokenFlag struct {
	program *Program
	text    string
}

// Add registers the flag on cmd.
func (f *tokenFlag) Add(cmd *cobra.Command, p *Program) {
	f.program = p
	cmd.Flags().StringVar(&f.text, "token", "",
		"API token, or file:PATH to keep it out of the process list (default $"+config.EnvName("token")+")")
	AllowEmpty(cmd, "token")
}

// secret returns the token from the flag or the environment, or "" if neither is set.
func (f *tokenFlag) secret() (string, error) {
	text := cmp.Or(f.text, os.Getenv(config.EnvName("token")))
	if text == "" {
		return "", nil
	}
	secret, err := f.program.Token(text)
	if err != nil {
		return "", fmt.Errorf("--token: %w", err)
	}
	return secret, nil
}
