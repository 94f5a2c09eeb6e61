package replication

// DurablePosition returns the position of the durable chain.
func (c *Chain) DurablePosition() Position { return c.durable }

// TakeoverBlock returns the takeover block of the current term, if this node knows it.
func (c *Chain) TakeoverBlock() (Ref, bool) {
	if c.takeoverBlock == nil {
		return Ref{}, false
	}
	return *c.takeoverBlock, true
}
