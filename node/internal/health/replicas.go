package health

import (
	"fmt"
	"strings"
	"time"

	"github.com/baton-ha/baton/node/api"
)

// TooManyReplicas describes [api.Upgrade.TooManyReplicas] to an operator.
const TooManyReplicas = "some replicas were not checked, because a processor has received reports from more " +
	"replicas than it can track"

// FormatOutdatedReplica describes a replica whose binary lacks the given application version.
func FormatOutdatedReplica(r api.Replica, version string) string {
	addr := r.Addr
	if r.Via != "" {
		addr += " (behind " + r.Via + ")"
	}
	return fmt.Sprintf("replica %s at %s lacks version %s: its binary contained only %s when it reported %s ago",
		r.ID, addr, version, strings.Join(r.CodeVersions, ", "),
		FormatDuration(time.Duration(r.ReportAgeMs)*time.Millisecond))
}
