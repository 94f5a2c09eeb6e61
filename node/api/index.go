package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
)

// Position is the place of a transaction in the chain. Its text form is "HEIGHT.INDEX-HASH", or "HEIGHT.INDEX" if
// BlockHash is zero. An index returns positions with the hash, and rejects them if a recovery has replaced the block.
type Position struct {
	Height    block.Height
	Index     uint32
	BlockHash block.Hash
}

// String returns the text.
func (p Position) String() string {
	if p.BlockHash.IsZero() {
		return fmt.Sprintf("%d.%d", p.Height, p.Index)
	}
	return fmt.Sprintf("%d.%d-%s", p.Height, p.Index, p.BlockHash)
}

// MarshalText returns the text.
func (p Position) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText reads the text.
func (p *Position) UnmarshalText(text []byte) error {
	place, hashText, hasHash := strings.Cut(string(text), "-")
	height, index, _ := strings.Cut(place, ".")
	h, errHeight := strconv.ParseUint(height, 10, 63)
	i, errIndex := strconv.ParseUint(index, 10, 31)
	var hash block.Hash
	if errHeight != nil || errIndex != nil || hasHash && hash.UnmarshalText([]byte(hashText)) != nil {
		return errors.New("not a position such as 17.0, which is transaction 0 of block 17")
	}
	*p = Position{block.Height(h), uint32(i), hash}
	return nil
}

// HistoryQuery has the parameters of GET /v1/accounts/KEY/transactions.
type HistoryQuery struct {
	// Before and After select the transactions between them, and may be nil. With After the oldest one comes first,
	// otherwise the newest one.
	Before, After *Position
	// Limit is the most transactions of a page. 0 is the server's default.
	Limit int
}

// AccountHistory is a page of the transactions that an account has signed, or whose events name it.
type AccountHistory struct {
	Transactions []HistoryTx `json:"transactions"`
	// Next is missing on the last page. It is the value of after for the next page if the request had after, and
	// otherwise that of before. A page of large transactions is shorter than the limit.
	Next *Position `json:"next,omitempty"`
	// The index has the transactions of the blocks above First, up to Height.
	First  block.Height `json:"first"`
	Height block.Height `json:"height"`
}

// HistoryTx is a transaction in the history of an account.
type HistoryTx struct {
	Position Position     `json:"position"`
	Hash     block.Hash   `json:"hash"`
	Height   block.Height `json:"height"`
	Index    uint32       `json:"index"`
	Time     int64        `json:"time"` // of the block, in Unix milliseconds
	Sender   block.Key    `json:"sender"`
	Nonce    uint64       `json:"nonce"`
	// Messages and Events are as the database has them: the order of their fields may have changed.
	Messages []json.RawMessage `json:"messages"`
	Events   []AppEvent        `json:"events"`
	// Changes has the effect on the balances of the account whose history this is.
	Changes []AccountChange `json:"changes"`
}

// AccountChange is the effect of a transaction on one balance.
type AccountChange struct {
	Asset string `json:"asset"`
	// Amount is a decimal integer, with a minus for a decrease. Balance is the balance after the transaction.
	Amount  string `json:"amount"`
	Balance string `json:"balance"`
}

// Moment selects a block: the last one up to Time, in Unix milliseconds, or the one of Height if Time is nil.
type Moment struct {
	Height block.Height
	Time   *int64
}

// Balances is the answer to GET /v1/accounts/KEY with height or time.
type Balances struct {
	PublicKey block.Key `json:"public_key"`
	// Balances maps assets to decimal amounts, after the block of Height and Time.
	Balances map[string]string `json:"balances"`
	Height   block.Height      `json:"height"`
	Time     int64             `json:"time"` // Unix milliseconds
}

// Asset is an asset with its issued total, and the number of accounts that hold some.
type Asset struct {
	Name       string `json:"asset"`
	Supply     string `json:"supply"`
	OwnerCount int64  `json:"owner_count"`
}

// Assets is a page of all assets, sorted by name.
type Assets struct {
	Assets []Asset `json:"assets"`
	// Next is the value of after for the next page. It is missing on the last one.
	Next   string       `json:"next,omitempty"`
	Height block.Height `json:"height"`
}

// AssetOwners is an asset with a page of its owners, the largest balance first. Each page is of the newest block, so an
// owner whose balance changes between two requests can be in both pages or in none.
type AssetOwners struct {
	Asset
	Owners []Owner `json:"owners"`
	// Next is the value of after for the next page. It is missing on the last one.
	Next   string       `json:"next,omitempty"`
	Height block.Height `json:"height"`
}

// Owner is an account that holds an asset.
type Owner struct {
	Account block.Key `json:"account"`
	Balance string    `json:"balance"`
}

// Search is the answer to GET /v1/search.
type Search struct {
	Results []SearchResult `json:"results"`
}

// SearchResult is something that a search has found.
type SearchResult struct {
	// Kind is asset, account, transaction or block. ID is its name, key or hash.
	Kind string `json:"kind"`
	ID   string `json:"id"`
	// Height is that of a transaction or block.
	Height block.Height `json:"height"`
}

// Delivery is the body of a request to a webhook: its events of one block.
type Delivery struct {
	ChainID   string       `json:"chain_id"`
	Height    block.Height `json:"height"`
	BlockHash block.Hash   `json:"block_hash"`
	Time      int64        `json:"time"` // Unix milliseconds
	Events    []TxEvent    `json:"events"`
}
