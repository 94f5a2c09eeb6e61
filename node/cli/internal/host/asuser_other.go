//go:build !linux

package host

import (
	"errors"
	"os"
	"os/user"
	"strconv"
)

// asUser calls f if this process already runs as user u, and fails otherwise. Only Linux supports per-thread
// credentials.
func asUser(u *user.User, _ []string, f func() error) error {
	if u.Uid != strconv.Itoa(os.Geteuid()) {
		return errors.New("cannot check access for another user on this operating system: run the command as the " +
			"service user")
	}
	return f()
}
