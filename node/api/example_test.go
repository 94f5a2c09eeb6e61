package api_test

import (
	"encoding/json"
	"fmt"

	"github.com/baton-ha/baton/node/api"
)

// This example decodes a transaction's receipt, and reads one of its events. Package client decodes the receipt for
// you, and returns the same types.
func Example() {
	// The body of a response from the HTTP API, without its hashes.
	const body = `{"height": 7, "index": 0, "events": [
		{"type": "reserved", "fields": {"item": "pen"}},
		{"type": "sold", "fields": {"item": "book"}}
	]}`
	var receipt api.Receipt
	if err := json.Unmarshal([]byte(body), &receipt); err != nil {
		panic(err)
	}
	var sold struct {
		Item string `json:"item"`
	}
	if err := receipt.Events.Decode("sold", &sold); err != nil {
		panic(err)
	}
	fmt.Printf("%s sold in block %d\n", sold.Item, receipt.Height)
	// Output: book sold in block 7
}
