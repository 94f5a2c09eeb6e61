package fitness

import "sync/atomic"

// Space records whether the disks have room for new blocks. The zero value reports that they have. It is safe for
// concurrent use.
type Space struct{ noSpace, quorumFull atomic.Bool }

// NoSpace reports whether this node's free disk space has dropped below the reserve.
func (s *Space) NoSpace() bool { return s.noSpace.Load() }

// SetQuorumFull records the latest result of [health.DetectFullQuorum].
func (s *Space) SetQuorumFull(full bool) { s.quorumFull.Store(full) }

// ReadOnly reports whether this node's disk, or a disk that the majority needs, is below the reserve. If so, this node
// must not accept new transactions as the leader (PROTOCOL R24).
func (s *Space) ReadOnly() bool { return s.NoSpace() || s.quorumFull.Load() }
