package block

// Result is the outcome of executing a block. It lets a node rebuild the state after the block without running the
// application again. The header's state root covers the entire Result, so an incorrect Result is always detected.
type Result struct {
	// Height is the height of the block.
	Height Height
	// WriteSet contains the block's state changes, encoded by package statemachine. It is nil if they are not known.
	WriteSet []byte
	// Events contains the events that the block emitted, or is nil if it emitted none.
	Events *Events
}
