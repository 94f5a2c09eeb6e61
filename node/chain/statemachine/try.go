package statemachine

import "cmp"

// Try implements [chain.Context.Try].
func (c *callContext) Try(fn func() error) error {
	c.overlay.chargeAccess()
	if err := c.fatalError(); err != nil {
		return err
	}
	err := c.overlay.try(func() error {
		err := fn()
		return cmp.Or(c.fatalError(), err)
	})
	c.overlay.abortIfExhausted() // a rollback may have lowered accessEnd, see try
	return err
}

// fatalError returns the error that will fail the transaction whatever the App returns, or nil if there is none.
func (c *callContext) fatalError() error {
	var load error
	if c.loads != nil {
		load = c.loads.err
	}
	return cmp.Or(c.overlay.err, load, c.overlay.fatal)
}

// try calls fn and rolls back its changes unless it returns nil. It leaves the counters of accesses and bytes as they
// are, because they measure work.
func (o *overlay) try(fn func() error) error {
	start := savepoint{cells: len(o.undo), balances: len(o.undoBalances), events: len(o.events)}
	accessEnd := o.accessEnd
	o.epoch++ // cells that the transaction has already changed must be saved again
	o.tryDepth++
	succeeded := false
	defer func() { // deferred because the handler may recover from a panic in fn
		o.tryDepth--
		if !succeeded {
			o.rollbackTo(start)
			// Host.Charge exempts a module's work from the access limit. Revoke the exemption on rollback, because the
			// App could otherwise repeat that work indefinitely.
			o.accessEnd = accessEnd
		}
	}()
	err := fn()
	succeeded = err == nil
	return err
}

// eventLimitError returns err, which reports that the transaction has no room for an event. Inside [chain.Context.Try]
// it also fails the transaction. Otherwise a handler would mistake it for a problem with the item that it happened to
// try.
func (o *overlay) eventLimitError(err error) error {
	if o.tryDepth > 0 {
		o.fatal = cmp.Or(o.fatal, err)
	}
	return err
}
