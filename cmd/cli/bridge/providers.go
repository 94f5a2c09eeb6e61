package bridge

import (
	"fmt"
	"net/netip"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"github.com/baton-ha/baton/config"
)

// providerFlags give each role its own nodes of the external chain.
type providerFlags struct {
	listener, approver, submitter []string
	same                          bool
}

func (f *providerFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringSliceVar(&f.listener, "listener-rpc", nil, "providers of the listeners (default: --rpc)")
	flags.StringSliceVar(&f.approver, "approver-rpc", nil, "providers of the approvers (default: --rpc)")
	flags.StringSliceVar(&f.submitter, "submitter-rpc", nil, "providers of the submitters (default: --rpc)")
	flags.BoolVar(&f.same, "allow-same-provider", false,
		"let listeners and approvers share a provider, which can then take all funds")
}

// byRole returns the URLs of each role, rpc for a role without its own. It returns an error if listeners and approvers
// share a provider: that one could invent a deposit, and confirm it too.
func (f *providerFlags) byRole(rpc []string) (map[string][]string, error) {
	urls := map[string][]string{
		config.RoleListener: f.listener, config.RoleApprover: f.approver, config.RoleSubmitter: f.submitter,
	}
	for role := range urls {
		if len(urls[role]) == 0 {
			urls[role] = rpc
		}
	}
	for _, listener := range urls[config.RoleListener] {
		for _, approver := range urls[config.RoleApprover] {
			if name := providerOf(listener); name != "" && name == providerOf(approver) && !f.same {
				return nil, fmt.Errorf("listeners and approvers both use the provider %s, which could then take all "+
					"funds: give them different ones with --listener-rpc and --approver-rpc, or add "+
					"--allow-same-provider", name)
			}
		}
	}
	return urls, nil
}

// providerOf returns the IP address of a URL, or the last two labels of its host name: providers give each customer
// another path or subdomain. It returns "" for loopback, which is another node on each machine, and for a text that is
// no URL, which the config refuses.
func providerOf(text string) string {
	u, err := url.Parse(text)
	if err != nil {
		return ""
	}
	host := strings.TrimSuffix(strings.ToLower(u.Hostname()), ".")
	ip, err := netip.ParseAddr(host)
	switch {
	case host == "localhost" || ip.IsLoopback():
		return ""
	case err == nil:
		return ip.Unmap().String()
	}
	labels := strings.Split(host, ".")
	return strings.Join(labels[max(len(labels)-2, 0):], ".")
}
