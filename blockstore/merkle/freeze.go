package merkle

// Interval describes the blocks that were applied to a map since it was loaded or last frozen.
type Interval struct {
	// Height is the height of the latest block, and Blocks is the number of blocks.
	Height, Blocks uint64
	// ElapsedMs is how far the blocks have advanced the chain's time.
	ElapsedMs int64
	// ResultBytes is the size of the blocks' write sets and events.
	ResultBytes int64
}

// WithFreezeBytes makes [Map.Update] freeze the resulting map (see [Map.Freeze]) once new nodes occupy about newBytes
// of memory. By default, Update never freezes a map.
func WithFreezeBytes(newBytes int64) Option { return func(t *tree) { t.freezeBytes = newBytes } }

// WithFreezeRule sets the rule for [Map.FreezeIfDue].
func WithFreezeRule(isDue func(Interval) bool) Option { return func(t *tree) { t.freezeRule = isDue } }

// FreezeIfDue returns the result of [Map.Freeze] if the rule from [WithFreezeRule] ends the interval here, and m
// otherwise.
func (m *Map) FreezeIfDue(i Interval) *Map {
	if m.tree.freezeRule != nil && m.tree.freezeRule(i) {
		return m.Freeze()
	}
	return m
}
