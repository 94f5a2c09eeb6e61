package block

// Result is what the execution of a block has produced. With it a node gets the state after the block again without the
// application. The state root of the header covers all of it, so a wrong Result cannot go unnoticed.
type Result struct {
	// Height is the height of the block.
	Height Height
	// WriteSet has the changes of the state, in the encoding of package chain. It is nil if they are not known.
	WriteSet []byte
	// Events is nil if the block has none.
	Events *Events
}
