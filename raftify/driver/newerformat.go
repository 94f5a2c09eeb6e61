package driver

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// ErrNewerFormat is returned for durable data of a newer program. Nothing was changed.
var ErrNewerFormat = errors.New(
	"written by a newer program: install that one, or empty the folder and the node joins again as a new member")

// checkNewer returns [ErrNewerFormat] if b begins like the text prefix, which ends with a version such as "v1\n", but
// has another version.
func checkNewer(b []byte, prefix string) error {
	family := prefix[:strings.LastIndexByte(prefix, 'v')+1]
	if len(b) < len(prefix) || !strings.HasPrefix(string(b), family) || strings.HasPrefix(string(b), prefix) {
		return nil
	}
	version, _, found := strings.Cut(string(b[len(family):min(len(b), len(family)+8)]), "\n")
	if !found || strings.Trim(version, "0123456789") != "" {
		return nil // damaged
	}
	return fmt.Errorf("%w (version %s, this program knows %s)", ErrNewerFormat, version,
		strings.TrimSpace(prefix[len(family):]))
}

// checkVoteFile returns [ErrNewerFormat] if a newer program has written the vote file of a folder.
func checkVoteFile(dir string) error {
	f, err := os.Open(filepath.Join(dir, voteFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	head, err := io.ReadAll(io.LimitReader(f, int64(len(voteMagic)+8)))
	return errors.Join(err, f.Close(), checkNewer(head, voteMagic))
}
