//go:build !linux

package host

import (
	"errors"
	"os"
	"os/user"
	"strconv"
)

// asUser calls f if this process runs as the user. Only Linux gives one thread the rights of another user.
func asUser(u *user.User, _ []string, f func() error) error {
	if u.Uid != strconv.Itoa(os.Geteuid()) {
		return errors.New("run the command as that user")
	}
	return f()
}
