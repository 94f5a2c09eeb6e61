package chain

import "cmp"

// Try calls fn and returns its error. If fn fails, Try first rolls back everything that fn has changed on the chain:
// state, balances, events, scheduled messages and bridge withdrawals. The handler can then continue, for example with
// the next payment of a batch. It is modeled on CacheContext in the Cosmos SDK.
//
// Calls can nest. The changes of a successful call are still rolled back if an enclosing call or the transaction
// fails. Try does not restore Go variables, and an ID that a failed call has obtained, such as a [Timer], is issued
// again.
//
// Each call counts as one state access, and work that is rolled back still counts towards the transaction's limits.
//
// Some failures reject the whole transaction even if fn or the handler ignores them: a storage error, [ErrMapChanged],
// a failed or pending [Context.Load], and exceeding the transaction's event limits inside fn. Try returns that error,
// and so does every later call, without calling its fn. Try does not recover from a panic, and does not return if the
// transaction exceeds its access limit.
func (c *Context) Try(fn func() error) error {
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
func (c *Context) fatalError() error {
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

// eventLimitError returns err, which reports that the transaction has no room for an event. Inside [Context.Try] it
// also fails the transaction. Otherwise a handler would mistake it for a problem with the item that it happened to try.
func (o *overlay) eventLimitError(err error) error {
	if o.tryDepth > 0 {
		o.fatal = cmp.Or(o.fatal, err)
	}
	return err
}
