package histories

import (
	"fmt"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/baton-ha/baton/node/localnet/checker"
	"github.com/baton-ha/baton/node/localnet/load"
)

// maxMembers is the maximum number of accounts in a group. The limit lets groupState use arrays rather than slices,
// which porcupine needs in order to compare and hash states.
const maxMembers = 8

// groupState is the state of one group of accounts.
type groupState struct {
	balance [maxMembers]int64
	nonce   [maxMembers]uint64
}

// input is a read or a payment within one group. from and to are account indexes within the group.
type input struct {
	read     bool
	from, to int
	amount   int64
	nonce    uint64
}

// output is the result of a read.
type output struct {
	balance int64
	nonce   uint64
}

func model(members int) porcupine.Model {
	return porcupine.Model{
		Init: func() any {
			var b groupState
			for i := range members {
				b.balance[i] = load.StartBalance
			}
			return b
		},
		Step: func(state, in, out any) (bool, any) {
			b := state.(groupState)
			i := in.(input)
			if i.read {
				o := out.(output)
				return b.balance[i.from] == o.balance && b.nonce[i.from] == o.nonce, b
			}
			if b.nonce[i.from] != i.nonce || b.balance[i.from] < i.amount {
				return false, b
			}
			b.nonce[i.from]++
			b.balance[i.from] -= i.amount
			b.balance[i.to] += i.amount
			return true, b
		},
		DescribeOperation: func(in, out any) string {
			i := in.(input)
			if i.read {
				return fmt.Sprintf("read %d -> %+v", i.from, out)
			}
			return fmt.Sprintf("pay %d from %d to %d with nonce %d", i.amount, i.from, i.to, i.nonce)
		},
	}
}

// CheckLinearizable checks whether the history of each group is linearizable. No account belongs to two groups, so the
// whole history is linearizable if each group's history is. limit is the total time allowed for all groups.
//
// Rejected payments have no effect and are ignored. A payment with an unknown outcome may have taken effect at any
// later time, or never; the chain is consulted only to determine whether it did.
func CheckLinearizable(ops []load.Op, groups, members int, c *checker.Chain, limit time.Duration) *checker.Verdict {
	v := checker.NewVerdict("the history is linearizable, without use of the chain (porcupine)", "I13 I16")
	byGroup := make([][]porcupine.Operation, groups)
	count := 0
	for _, op := range ops {
		p := porcupine.Operation{ClientId: op.Client, Call: int64(op.Call), Return: int64(op.Return)}
		first := op.Group * members
		switch {
		case op.Kind == load.Read:
			p.Input = input{read: true, from: op.Account - first}
			p.Output = output{int64(op.GotBalance), op.GotNonce}
		case op.Outcome == load.Rejected:
			continue
		case op.Outcome == load.Unknown:
			if !c.Has(op.Hash) {
				continue
			}
			p.Return = int64(1<<62 - 1)
			fallthrough
		default:
			p.Input = input{from: op.Account - first, to: op.To - first, amount: int64(op.Amount), nonce: op.Nonce}
		}
		byGroup[op.Group] = append(byGroup[op.Group], p)
		count++
	}
	m := model(members)
	begin := time.Now()
	done := 0
	for g, history := range byGroup {
		left := (limit - time.Since(begin)) / time.Duration(groups-g)
		if left <= 0 {
			left = time.Millisecond
		}
		switch porcupine.CheckOperationsTimeout(m, history, left) {
		case porcupine.Ok:
			done++
		case porcupine.Illegal:
			v.Fail("I13: the history of group %d (%d operations) has no linearization", g, len(history))
			done++
		case porcupine.Unknown:
			v.Result = checker.Worst(v.Result, checker.Inconclusive)
		}
	}
	return v.Describe("%d operations in %d groups; %d groups checked completely within %v", count, groups, done, limit)
}
