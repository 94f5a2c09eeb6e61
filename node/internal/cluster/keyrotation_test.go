package cluster

import "testing"

// recordedSize is the size of the cluster before a recovery, or 0 if the node has not learned it yet.
type recordedSize int

func (s recordedSize) SizeBeforeRecovery() (size int, known bool) { return int(s), s > 0 }

func TestVotersAfterRecovery(t *testing.T) {
	for name, tt := range map[string]struct{ maxVoters, oldSize, want int }{
		"one node":            {1, 1, 1},
		"two nodes":           {2, 2, 2},
		"grown from one node": {1, 5, 3},
		"default max_voters":  {5, 2, 3},
		"size not yet known":  {2, 0, 3},
	} {
		k := KeyRotation{cfg: KeyRotationConfig{MaxVoters: tt.maxVoters, Recovery: recordedSize(tt.oldSize)}}
		if got := k.votersAfterRecovery(); got != tt.want {
			t.Errorf("%s: got %d voters, want %d", name, got, tt.want)
		}
	}
}
