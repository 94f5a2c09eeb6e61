//go:build faults

package sqlindex

import "testing"

// With fencing disabled, a writer that has been replaced leaves rows above the cursor.
func TestMutationFence(t *testing.T) {
	w := newEnv(t, nil)
	late := w.lateWriter()
	late.db.faults = faults{FaultNoFence}
	if err := w.writeAfter(late, `UPDATE cursors SET writer = 'second'`); err != nil {
		t.Fatal(err)
	}
	w.wantRows(`SELECT max(t.height), max(c.height) FROM transactions t, cursors c`, "6 3")
}
