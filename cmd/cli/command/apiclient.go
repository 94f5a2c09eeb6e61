package command

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/cmd/cli/internal/flagset"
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

// adminAnswerBytes bounds an answer of the admin socket.
const adminAnswerBytes = 64 << 20

// adminFlags select the node whose admin socket a command uses.
type adminFlags struct {
	program *Program
	config  string
	timeout time.Duration
	asJSON  bool
}

func (f *adminFlags) add(cmd *cobra.Command, p *Program) {
	f.program = p
	addConfig(cmd, &f.config)
	cmd.Flags().DurationVar(&f.timeout, "timeout", 40*time.Second, "how long to wait for the answer")
	flagset.AddJSON(cmd, &f.asJSON)
}

// call sends a request to the node's admin socket and decodes the answer into out. in may be nil.
func (f *adminFlags) call(ctx context.Context, method, path string, in, out any) error {
	cfg, err := f.program.Load(f.config)
	if err != nil {
		return err
	}
	var body bytes.Buffer
	if in != nil {
		if err := json.NewEncoder(&body).Encode(in); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	return askAdmin(ctx, cfg.ID, cfg.Paths().DataDir, method, path, &body, into(cfg.ID, out))
}

// into returns a function that decodes an answer of the node id into out.
func into(id string, out any) func(answer io.Reader) error {
	return func(answer io.Reader) error {
		data, err := io.ReadAll(io.LimitReader(answer, adminAnswerBytes))
		if err == nil {
			err = json.Unmarshal(data, out)
		}
		if err != nil {
			return fmt.Errorf("%s: read the answer: %w", id, err)
		}
		return nil
	}
}

// askAdmin sends a request to the admin socket of the node with a data directory. It calls read with the body of a
// successful answer. id is the node's name in errors.
func askAdmin(ctx context.Context, id, dataDir, method, path string, body io.Reader,
	read func(answer io.Reader) error,
) error {
	req, err := http.NewRequestWithContext(ctx, method, "http://admin"+path, body)
	if err != nil {
		return err
	}
	client := admin.Client(dataDir)
	defer client.CloseIdleConnections()
	resp, err := client.Do(req)
	if err != nil {
		return fmt.Errorf("%s: %w", id, err)
	}
	defer resp.Body.Close() //nolint:errcheck // only read from
	if resp.StatusCode != http.StatusOK {
		return answerError(id, resp)
	}
	return read(resp.Body)
}

// answerError returns the error of an error answer.
func answerError(id string, resp *http.Response) error {
	data, err := io.ReadAll(io.LimitReader(resp.Body, adminAnswerBytes))
	if err != nil {
		return fmt.Errorf("%s: read the answer: %w", id, err)
	}
	var answer api.ErrorBody
	if json.Unmarshal(data, &answer) != nil || answer.Error.Message == "" {
		return fmt.Errorf("%s answered %s", id, resp.Status)
	}
	return &nodeRefusal{id, answer.Error.Message, answer.Error.Code}
}

// nodeRefusal is an error answer of the node id.
type nodeRefusal struct {
	id, message string
	code        api.Code
}

func (r *nodeRefusal) Error() string {
	return fmt.Sprintf("%s refused: %s (%s)", r.id, r.message, r.code)
}

// rejected reports whether err is the answer to a request that has certainly had no effect.
func rejected(err error) bool {
	refused, ok := errors.AsType[*nodeRefusal](err)
	return ok && refused.code == api.CodeRejected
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
