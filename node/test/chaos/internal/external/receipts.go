package external

import (
	"context"
	"fmt"
	"sync"

	"github.com/baton-ha/baton/node/api"
	"github.com/baton-ha/baton/node/client"
	"github.com/baton-ha/baton/node/localnet/load"
)

// checkReceipts asks every node for the receipt of every acknowledged payment, and compares it with the receipt that
// the client received. It uses receipts instead of blocks, so that it also works on a chain that prunes its blocks.
func (c Config) checkReceipts(ctx context.Context, paid []load.Op) (problems []string) {
	errs := make([]error, len(c.URLs))
	var checks sync.WaitGroup
	for i, url := range c.URLs {
		checks.Go(func() { errs[i] = c.checkNode(ctx, url, paid) })
	}
	checks.Wait()
	for i, err := range errs {
		if err != nil {
			problems = append(problems, fmt.Sprintf("%s: %v", c.URLs[i], err))
		}
	}
	return problems
}

func (c Config) checkNode(ctx context.Context, url string, paid []load.Op) error {
	node, err := c.client(url)
	if err != nil {
		return err
	}
	var wrong []string
	for _, op := range paid {
		request, cancel := context.WithTimeout(ctx, clientTimeout)
		got, err := node.Receipt(request, op.Hash)
		cancel()
		switch {
		case client.IsCode(err, api.CodeNotFound):
			wrong = append(wrong, fmt.Sprintf("%s is lost", op.Hash))
		case err != nil:
			return fmt.Errorf("get the receipt of %s: %w", op.Hash, err)
		case position(got) != position(op.Receipt):
			wrong = append(wrong, fmt.Sprintf("%s was acknowledged as %s, but is %s", op.Hash, position(op.Receipt),
				position(got)))
		}
	}
	if len(wrong) > 0 {
		return fmt.Errorf("%d of %d receipts are not confirmed; for example, %s", len(wrong), len(paid), wrong[0])
	}
	return nil
}

func position(r client.Receipt) string {
	return fmt.Sprintf("transaction %d of block %d (%s)", r.Index, r.Height, r.BlockHash)
}
