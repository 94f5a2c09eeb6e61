//go:build faults

package sim

import (
	"strings"
	"testing"
)

func TestMutationVolumesReturn(t *testing.T) {
	if problems := problemsOf(t, volumesReturn, "R3-other-directory"); !strings.Contains(problems, "I10:") {
		t.Errorf("want a second block, got %q", problems)
	}
}
