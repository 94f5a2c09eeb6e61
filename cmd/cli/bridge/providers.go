package bridge

import (
	"fmt"
	"net/netip"
	"net/url"
	"slices"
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
	flags.StringSliceVar(&f.listener, "listener-rpc", nil, "one provider for each listener (default: the first --rpc)")
	flags.StringSliceVar(&f.approver, "approver-rpc", nil, "one provider for each approver (default: the first --rpc)")
	flags.StringSliceVar(&f.submitter, "submitter-rpc", nil, "providers of the submitters (default: --rpc)")
	flags.BoolVar(&f.same, "allow-same-provider", false,
		"let listeners and approvers share providers; one of a quorum of both can take all funds")
}

// byRole returns the URLs of each role: one for each of the listeners and approvers, and a list for the submitters. It
// returns an error if two voters share a provider, which would then have both votes.
func (f *providerFlags) byRole(rpc []string, listeners, approvers int) (map[string][]string, error) {
	urls := map[string][]string{config.RoleSubmitter: f.submitter}
	users := map[string]string{} // by provider
	for _, group := range []struct {
		role    string
		urls    []string
		members int
	}{{config.RoleListener, f.listener, listeners}, {config.RoleApprover, f.approver, approvers}} {
		if len(group.urls) == 0 && len(rpc) > 0 {
			group.urls = slices.Repeat(rpc[:1], group.members)
		}
		if len(group.urls) != group.members {
			return nil, fmt.Errorf("--%s-rpc has %d URLs: want %d, one for each %[1]s", group.role, len(group.urls),
				group.members)
		}
		for i, url := range group.urls {
			name := providerOf(url)
			member := fmt.Sprint(group.role, i+1)
			if name != "" && users[name] != "" && !f.same {
				return nil, fmt.Errorf("%s and %s both use the provider %s: give each its own with --listener-rpc and "+
					"--approver-rpc, or add --allow-same-provider", users[name], member, name)
			}
			users[name] = member
		}
		urls[group.role] = group.urls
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
