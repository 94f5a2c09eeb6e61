package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// mount creates the node's disk, a tmpfs that exists only in the sandbox, and sets data_dir in its config file.
func (n *Node) mount(sizeBytes int64) error {
	n.disk = filepath.Join(n.Dir, "disk")
	n.size = sizeBytes
	if err := os.MkdirAll(n.disk, 0o700); err != nil {
		return err
	}
	if err := unix.Mount("tmpfs", n.disk, "tmpfs", 0, fmt.Sprintf("size=%d,mode=0700", sizeBytes)); err != nil {
		return fmt.Errorf("mount the disk of %s: %w", n.ID, err)
	}
	n.Data = filepath.Join(n.disk, "data")
	return n.Configure("", "data_dir", n.Data)
}

// unmount removes the node's disk. If dir is not empty, it first copies the data directory there.
func (n *Node) unmount(dir string) error {
	if n.disk == "" {
		return nil
	}
	var err error
	if dir != "" {
		_ = os.Remove(filepath.Join(n.Data, "admin.sock")) // a socket cannot be copied
		err = os.CopyFS(filepath.Join(dir, n.ID+"-data"), os.DirFS(n.Data))
	}
	return errors.Join(err, unix.Unmount(n.disk, unix.MNT_DETACH))
}

// FillDisk makes the node's disk full by shrinking it to the size of its contents. Unlike writing a large file, this
// uses no memory.
func (n *Node) FillDisk() error {
	var st unix.Statfs_t
	for range 1000 {
		if err := unix.Statfs(n.disk, &st); err != nil {
			return fmt.Errorf("free space on the disk of %s: %w", n.ID, err)
		}
		used := (int64(st.Blocks) - int64(st.Bfree)) * st.Bsize
		err := n.resize(max(used, st.Bsize)) // 0 would remove the limit
		if err == nil || !errors.Is(err, unix.EINVAL) {
			return err
		}
		// The node wrote more data after the measurement.
	}
	return fmt.Errorf("the disk of %s grows too fast to be measured", n.ID)
}

// FreeDisk restores the node's disk to its original size.
func (n *Node) FreeDisk() error { return n.resize(n.size) }

func (n *Node) resize(sizeBytes int64) error {
	if err := unix.Mount("", n.disk, "", unix.MS_REMOUNT, fmt.Sprintf("size=%d", sizeBytes)); err != nil {
		return fmt.Errorf("resize the disk of %s: %w", n.ID, err)
	}
	return nil
}

// WipeData deletes the data directory. The node must be stopped.
func (n *Node) WipeData() error {
	if n.Running() {
		return fmt.Errorf("wipe %s: the node is running", n.ID)
	}
	return os.RemoveAll(n.Data)
}

// FlipBits flips one to three bits in the node's files and returns their positions. The node must be stopped.
func (n *Node) FlipBits(rng *rand.Rand) (string, error) {
	type place struct {
		path string
		size int64
	}
	var files []place
	err := filepath.WalkDir(n.Data, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		if info, err := d.Info(); err == nil && info.Size() > 0 {
			files = append(files, place{path, info.Size()})
		}
		return nil
	})
	if err != nil || len(files) == 0 {
		return "", fmt.Errorf("files of %s: %w", n.ID, errors.Join(err, fs.ErrNotExist))
	}
	text := ""
	for range 1 + rng.IntN(3) {
		at := files[rng.IntN(len(files))]
		where, err := n.flipBit(rng, at.path, at.size)
		if err != nil {
			return "", err
		}
		text += " " + where
	}
	return "bits flipped in" + text, nil
}

// FlipTableBit flips a bit in the first half of the largest SSTable, which holds its data blocks, and returns the
// position. The node must be stopped.
func (n *Node) FlipTableBit(rng *rand.Rand) (string, error) {
	paths, _ := filepath.Glob(filepath.Join(n.Data, "*.sst")) // the pattern is valid
	largest, size := "", int64(0)
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil && info.Size() > size {
			largest, size = path, info.Size()
		}
	}
	if largest == "" {
		return "", fmt.Errorf("table files of %s: %w", n.ID, fs.ErrNotExist)
	}
	return n.flipBit(rng, largest, size/2)
}

// flipBit flips a random bit within a file's first below bytes, and returns the position.
func (n *Node) flipBit(rng *rand.Rand, path string, below int64) (string, error) {
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return "", err
	}
	off := rng.Int64N(below)
	b := make([]byte, 1)
	_, err = f.ReadAt(b, off)
	b[0] ^= 1 << rng.IntN(8)
	if err == nil {
		_, err = f.WriteAt(b, off)
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return "", fmt.Errorf("flip a bit: %w", err)
	}
	name, _ := filepath.Rel(n.disk, path)
	return fmt.Sprintf("%s@%d", name, off), nil
}
