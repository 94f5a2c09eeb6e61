package indextest

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/baton-ha/baton/node/chain/statemachine"
	"github.com/baton-ha/baton/node/client"
)

// Audit checks every row of the index database at location against the blocks and events fetched through c, and checks
// the balances against the chain's state. It deliberately shares no code with package sqlindex. The index must be fully
// caught up, and the chain must not grow during the audit.
func Audit(ctx context.Context, location string, c *client.Client) error {
	a := &auditor{
		location: location, client: c, want: map[string][]string{}, balances: map[[2]string]*big.Int{},
		supplies: map[string]*big.Int{}, withdrawals: map[string]string{},
	}
	lines, err := Rows(ctx, location, `SELECT first_height, height FROM index_info, cursors WHERE name = 'blocks'`)
	if err != nil {
		return err
	}
	if _, err := fmt.Sscan(strings.Join(lines, ""), &a.first, &a.last); err != nil {
		return fmt.Errorf("the index has no cursor: %w", err)
	}
	if newest, err := c.ReadIndex(ctx); err != nil || newest != a.last {
		return fmt.Errorf("the index is at block %d, but the chain is at block %d: %w", a.last, newest, err)
	}
	steps := []func(context.Context) error{a.readOpeningBalances, a.readBlocks, a.readEvents, a.compareState}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	var errs []error
	for table, query := range map[string]string{
		"blocks": `SELECT height, hash, time_ms, chain_version, proposer, state_root, transactions
			FROM blocks`,
		"transactions":         `SELECT * FROM transactions`,
		"messages":             `SELECT * FROM messages`,
		"events":               `SELECT * FROM events`,
		"account_transactions": `SELECT * FROM account_transactions`,
		"balance_changes":      `SELECT * FROM balance_changes WHERE kind <> 'opening'`,
		"balances":             `SELECT * FROM balances WHERE balance <> '0'`,
		"assets":               `SELECT * FROM assets WHERE supply <> '0' OR owners <> 0`,
		"withdrawals": fmt.Sprintf(`SELECT bridge, id, account, asset, amount, receiver, state FROM withdrawals
			WHERE opened_height > %d OR closed_height IS NOT NULL`, a.first),
	} {
		errs = append(errs, a.compareTable(ctx, table, query))
	}
	return errors.Join(errs...)
}

// auditor computes the rows that an index database is expected to contain.
type auditor struct {
	location    string
	client      *client.Client
	first, last client.Height
	want        map[string][]string    // expected rows, by table
	balances    map[[2]string]*big.Int // by account and asset
	supplies    map[string]*big.Int
	withdrawals map[string]string // expected rows, by bridge and id
}

func (a *auditor) expectRow(table string, columns ...any) {
	a.want[table] = append(a.want[table], strings.TrimSuffix(fmt.Sprintln(columns...), "\n"))
}

// canonicalJSON normalizes a JSON object by sorting its fields and removing whitespace. It returns any other string
// unchanged.
func canonicalJSON(text string) string {
	var object map[string]any
	if !strings.HasPrefix(text, "{") || json.Unmarshal([]byte(text), &object) != nil {
		return text
	}
	sorted, _ := json.Marshal(object) // cannot fail: object was just decoded from JSON
	return strings.ReplaceAll(string(sorted), `\u0000`, "\ufffd")
}

// readOpeningBalances loads the opening balances from the database on trust. If one is wrong, compareState detects it.
func (a *auditor) readOpeningBalances(ctx context.Context) error {
	lines, err := Rows(ctx, a.location, `SELECT account, asset, amount FROM balance_changes WHERE kind = 'opening'`)
	for _, line := range lines {
		columns := strings.Fields(line)
		a.adjustBalance(columns[0], columns[1], columns[2])
	}
	return err
}

// adjustBalance adds a signed amount to a balance, and returns the new balance.
func (a *auditor) adjustBalance(account, asset, amount string) *big.Int {
	sum, _ := new(big.Int).SetString(amount, 10)
	if before := a.balances[[2]string{account, asset}]; before != nil {
		sum.Add(sum, before)
	}
	a.balances[[2]string{account, asset}] = sum
	return sum
}

func (a *auditor) readBlocks(ctx context.Context) error {
	for h := a.first; h <= a.last; {
		blocks, err := a.client.Blocks(ctx, h, 1000)
		if err != nil || len(blocks) == 0 {
			return fmt.Errorf("blocks from %d: %w", h, err)
		}
		for _, b := range blocks {
			a.expectRow("blocks", b.Height, b.Hash, b.Time, b.ChainVersion, b.Proposer, b.StateRoot,
				len(b.Transactions))
			for i := 0; i < len(b.Transactions) && b.Height > a.first; i++ {
				var payload struct {
					Sender   string `json:"public_key"`
					Account  string
					Nonce    uint64
					Key      string `json:"idempotency_key"`
					Messages []json.RawMessage
				}
				if err := json.Unmarshal([]byte(b.Transactions[i].Payload), &payload); err != nil {
					return err
				}
				sender := strings.ToLower(cmp.Or(payload.Account, payload.Sender))
				key := canonicalJSON(strings.ReplaceAll(cmp.Or(payload.Key, "NULL"), "\x00", "\ufffd"))
				a.expectRow("transactions", b.Height, i, b.Transactions[i].Hash, sender, payload.Nonce, key)
				a.expectRow("account_transactions", sender, b.Height, i)
				for k, m := range payload.Messages {
					var fields map[string]any
					if err := json.Unmarshal(m, &fields); err != nil {
						return err
					}
					a.expectRow("messages", b.Height, i, k, fields["type"], canonicalJSON(string(m)))
				}
			}
			h++
		}
	}
	return nil
}

var keyPattern = regexp.MustCompile(`"([0-9a-f]{64})"`)

func (a *auditor) readEvents(ctx context.Context) error {
	entry, err := a.client.State(ctx, statemachine.EventsKey())
	if err != nil || !entry.Present {
		return err
	}
	newest, _, err := statemachine.DecodeEventsEntry(entry.Value)
	if err != nil || newest <= a.first {
		return err
	}
	for b, err := range a.client.AppEvents(ctx, a.first+1, client.AppFilter{}) {
		if err != nil {
			return err
		}
		for i, e := range b.Events {
			a.expectRow("events", b.Height, e.Index, i, e.Type, canonicalJSON(string(e.Fields)))
			for _, key := range keyPattern.FindAllSubmatch(e.Fields, -1) {
				a.expectRow("account_transactions", string(key[1]), b.Height, e.Index)
			}
			var f struct {
				From, To, Asset, Amount, Bridge, Account string
				ID                                       uint64
			}
			_ = json.Unmarshal(e.Fields, &f) // application events may not fit this struct
			switch e.Type {
			case "transfer", "fee", "mint", "burn":
				for account, amount := range map[string]string{f.From: "-" + f.Amount, f.To: f.Amount} {
					if account != "" && f.Amount != "0" {
						a.expectRow("balance_changes", account, f.Asset, b.Height, i, e.Index, e.Type, amount,
							a.adjustBalance(account, f.Asset, amount))
					}
				}
			case "bridge.withdrawal", "bridge.paid", "bridge.returned", "bridge.conflict", "bridge.reopened":
				id := f.Bridge + " " + strconv.FormatUint(f.ID, 10)
				state := strings.NewReplacer("withdrawal", "open", "reopened", "open", "bridge.", "").Replace(e.Type)
				// Update only the state, because the event of a returned withdrawal may contain a different account.
				if before, ok := a.withdrawals[id]; ok {
					a.withdrawals[id] = before[:strings.LastIndex(before, " ")+1] + state
				} else {
					a.withdrawals[id] = strings.Join([]string{id, f.Account, f.Asset, f.Amount, f.To, state}, " ")
				}
			}
		}
		if b.Height >= newest {
			return nil
		}
	}
	return ctx.Err()
}

// compareState checks the computed balances against the accounts on the chain, and each asset's total against its
// supply in the state.
func (a *auditor) compareState(ctx context.Context) error {
	if err := a.compareAccounts(ctx); err != nil {
		return err
	}
	owners := map[string]int{}
	for key, balance := range a.balances {
		if balance.Sign() > 0 {
			a.expectRow("balances", key[0], key[1], balance)
			owners[key[1]]++
			a.supplies[key[1]] = new(big.Int).Add(balance, cmp.Or(a.supplies[key[1]], new(big.Int)))
		}
	}
	for asset, sum := range a.supplies {
		entry, err := a.client.State(ctx, []byte("s/"+asset))
		if err != nil {
			return err
		}
		if !entry.Present || new(big.Int).SetBytes(entry.Value[1:]).Cmp(sum) != 0 {
			return fmt.Errorf("the balances of %s add up to %v, but its stored supply is %x", asset, sum, entry.Value)
		}
		a.expectRow("assets", asset, sum, owners[asset])
	}
	for _, row := range a.withdrawals {
		a.expectRow("withdrawals", row)
	}
	return nil
}

// compareAccounts reads every account from the chain. It reads concurrently, because a node confirms concurrent reads
// with a single round trip to the leader.
func (a *auditor) compareAccounts(ctx context.Context) error {
	const readers = 64
	keys := slices.Collect(maps.Keys(a.balances))
	errs := make([]error, readers)
	var reading sync.WaitGroup
	for r := range readers {
		reading.Go(func() {
			for i := r; i < len(keys) && errs[r] == nil; i += readers {
				errs[r] = a.compareAccount(ctx, keys[i])
			}
		})
	}
	reading.Wait()
	return cmp.Or(errs...)
}

func (a *auditor) compareAccount(ctx context.Context, key [2]string) error {
	public, _ := hex.DecodeString(key[0]) // an invalid key fails the checks below
	account, err := a.client.Account(ctx, public)
	if err != nil {
		return err
	}
	if balance := a.balances[key]; strings.TrimPrefix(balance.String(), "0") != account.Balances[key[1]] {
		return fmt.Errorf("%v: the balance is %v in the index, but %q in the state",
			key, balance, account.Balances[key[1]])
	}
	return nil
}

func (a *auditor) compareTable(ctx context.Context, table, query string) error {
	got, err := Rows(ctx, a.location, query)
	if err != nil {
		return fmt.Errorf("%s: %w", table, err)
	}
	slices.Sort(got)
	want := slices.Compact(slices.Sorted(slices.Values(a.want[table])))
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			return fmt.Errorf("table %s contains row %.300q, want %.300q", table, got[i], want[i])
		}
	}
	if len(got) != len(want) {
		return fmt.Errorf("table %s has %d rows, want %d", table, len(got), len(want))
	}
	return nil
}
