package host

import (
	"errors"
	"fmt"
	"os"
	"os/user"
	"runtime"
	"strconv"

	"golang.org/x/sys/unix"
)

// asUser calls f with the file system credentials of user u, so that the kernel makes the access decisions, including
// ACLs. The credentials apply to one thread, so f must not start goroutines. Only root can act as another user.
func asUser(u *user.User, groupIDs []string, f func() error) error {
	uid, errUser := strconv.Atoi(u.Uid)
	gid, errGroup := strconv.Atoi(u.Gid)
	if err := errors.Join(errUser, errGroup); err != nil {
		return err
	}
	if uid == os.Geteuid() {
		return f()
	}
	var groups []int
	for _, name := range groupIDs {
		if id, err := strconv.Atoi(name); err == nil {
			groups = append(groups, id)
		}
	}
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // Never unlock: the thread's credentials change, so it must exit with this goroutine.
		if err := errors.Join(unix.Setgroups(groups), unix.Setfsgid(gid), unix.Setfsuid(uid)); err != nil {
			result <- fmt.Errorf("only root can check access for another user: %w", err)
			return
		}
		result <- f()
	}()
	return <-result
}
