package api

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
)

// Position locates a transaction in the chain. Its text form is "HEIGHT.INDEX-HASH", or "HEIGHT.INDEX" if BlockHash is
// zero. Positions returned by the index include the hash, so that the index can reject them if disaster recovery has
// since replaced the block.
type Position struct {
	Height    block.Height
	Index     uint32
	BlockHash block.Hash
}

// String returns the text form of p.
func (p Position) String() string {
	if p.BlockHash.IsZero() {
		return fmt.Sprintf("%d.%d", p.Height, p.Index)
	}
	return fmt.Sprintf("%d.%d-%s", p.Height, p.Index, p.BlockHash)
}

// MarshalText returns the text form of p.
func (p Position) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// UnmarshalText parses the text form of a position.
func (p *Position) UnmarshalText(text []byte) error {
	place, hashText, hasHash := strings.Cut(string(text), "-")
	height, index, _ := strings.Cut(place, ".")
	h, errHeight := strconv.ParseUint(height, 10, 63)
	i, errIndex := strconv.ParseUint(index, 10, 31)
	var hash block.Hash
	if errHeight != nil || errIndex != nil || hasHash && hash.UnmarshalText([]byte(hashText)) != nil {
		return errors.New("invalid position: want HEIGHT.INDEX, such as 17.0 for transaction 0 of block 17")
	}
	*p = Position{block.Height(h), uint32(i), hash}
	return nil
}

// HistoryQuery holds the parameters of GET /v1/accounts/KEY/transactions.
type HistoryQuery struct {
	// Before and After restrict the results to transactions before and after these positions. Either may be nil.
	// Results are sorted oldest first if After is set, and most recent first otherwise.
	Before, After *Position
	// Limit is the maximum number of transactions per page. If it is 0, the server's default is used.
	Limit int
}

// AccountHistory is one page of the transactions that an account has signed, or whose events mention the account.
type AccountHistory struct {
	Transactions []HistoryTx `json:"transactions"`
	// Next is the cursor for the next page, and is omitted on the last page. Pass it as the after parameter if this
	// request used after, and as the before parameter otherwise. A page may contain fewer transactions than the limit
	// if they are large. If First is not 0, paging backwards has no last page, and ends with the error code gone.
	Next *Position `json:"next,omitempty"`
	// First and Height give the range of blocks that the index covers: from the block after First up to and including
	// Height.
	First  block.Height `json:"first"`
	Height block.Height `json:"height"`
}

// HistoryTx is a transaction in the history of an account.
type HistoryTx struct {
	Position Position     `json:"position"`
	Hash     block.Hash   `json:"hash"`
	Height   block.Height `json:"height"`
	Index    uint32       `json:"index"`
	Time     int64        `json:"time"` // block time, in Unix milliseconds
	Sender   block.Key    `json:"sender"`
	Nonce    uint64       `json:"nonce"`
	// Messages and Events are read from the database, so their JSON fields may be in a different order than in the
	// original transaction.
	Messages []json.RawMessage `json:"messages"`
	Events   []AppEvent        `json:"events"`
	// Changes lists the transaction's effects on the balances of the requested account.
	Changes []AccountChange `json:"changes"`
}

// AccountChange is the effect of a transaction on one balance.
type AccountChange struct {
	Asset string `json:"asset"`
	// Amount is the change as a decimal integer, which is negative for a decrease. Balance is the balance after the
	// transaction.
	Amount  string `json:"amount"`
	Balance string `json:"balance"`
}

// PointInTime selects a point in the chain's history. If Time is set, it selects the last block at or before that time,
// in Unix milliseconds. Otherwise it selects the block at Height.
type PointInTime struct {
	Height block.Height
	Time   *int64
}

// Balances is the response to GET /v1/accounts/KEY with a height or time parameter.
type Balances struct {
	PublicKey block.Key `json:"public_key"`
	// Balances maps asset names to decimal amounts, as of the block identified by Height and Time.
	Balances map[string]string `json:"balances"`
	Height   block.Height      `json:"height"`
	Time     int64             `json:"time"` // Unix milliseconds
}

// Asset describes an asset: its total issued supply, and the number of accounts that hold it.
type Asset struct {
	Name       string `json:"asset"`
	Supply     string `json:"supply"`
	OwnerCount int64  `json:"owner_count"`
}

// Assets is one page of the list of assets, sorted by name.
type Assets struct {
	Assets []Asset `json:"assets"`
	// Next is the cursor to pass as the after parameter to get the next page. It is omitted on the last page.
	Next   string       `json:"next,omitempty"`
	Height block.Height `json:"height"`
}

// AssetOwners describes an asset and lists one page of its owners, largest balance first. Each page reflects the
// latest block, so an owner whose balance changes between two requests may appear on both pages or on neither.
type AssetOwners struct {
	Asset
	Owners []Owner `json:"owners"`
	// Next is the cursor to pass as the after parameter to get the next page. It is omitted on the last page.
	Next   string       `json:"next,omitempty"`
	Height block.Height `json:"height"`
}

// Owner is an account that holds an asset.
type Owner struct {
	Account block.Key `json:"account"`
	Balance string    `json:"balance"`
}

// Search is the response to GET /v1/search.
type Search struct {
	Results []SearchResult `json:"results"`
}

// SearchResult is one match for a search.
type SearchResult struct {
	// Kind is asset, account, transaction or block. ID is the asset's name, the account's key, or the hash of the
	// transaction or block.
	Kind string `json:"kind"`
	ID   string `json:"id"`
	// Height is the block height, if the result is a transaction or a block.
	Height block.Height `json:"height"`
}

// Delivery is the body of a webhook request. It contains the events of one block that match the webhook's filter. If
// the webhook has a batch_bytes limit, the events may belong to several blocks, and Height, BlockHash and Time are
// omitted.
type Delivery struct {
	ChainID   string       `json:"chain_id"`
	Height    block.Height `json:"height,omitzero"`
	BlockHash block.Hash   `json:"block_hash,omitzero"`
	Time      int64        `json:"time,omitzero"` // Unix milliseconds
	Events    []TxEvent    `json:"events"`
}
