// Package billing is the application of the lab's year scenario. Every payment adds an invoice to the state, and the
// second version migrates all invoices. The directories v1 and v2 contain the two binaries.
//
// The names in this package are not part of baton's stable API, and may change in any release.
package billing

import (
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"fmt"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/node/chain"
)

const (
	// Asset is the asset in which invoices are paid.
	Asset = "credit"
	// Payers is the number of accounts that the genesis state funds.
	Payers = 5
	// Funds is each payer's initial balance. Every payment costs one unit.
	Funds = 1_000_000_000
)

// Key returns the private key of a payer, counting from 0.
func Key(payer int) ed25519.PrivateKey {
	seed := sha256.Sum256(fmt.Append(nil, "billing payer ", payer))
	return ed25519.NewKeyFromSeed(seed[:])
}

// Pay is the message that pays an invoice. It accepts an invoice twice, so that it cannot hide a duplicate payment.
type Pay struct {
	Invoice string          `json:"invoice" help:"ID of the invoice"`
	To      chain.PublicKey `json:"to" help:"account to pay"`
}

// Invoice is a paid invoice.
type Invoice struct {
	Payer chain.PublicKey `json:"payer"`
	// Reference is empty in the first version. See [Reference].
	Reference string `json:"reference,omitempty"`
}

// Reference returns the value that the second version adds to an invoice. No block contains it, so it identifies the
// invoice's state entry on disk. It is in base64, because compression would find repetitions in hex.
func Reference(invoice string) string {
	hash := sha256.Sum256([]byte(invoice))
	return base64.RawURLEncoding.EncodeToString(hash[:24])
}

// V1 returns the first version, which stores invoices in the map "invoices".
func V1() chain.App {
	unchanged := func(id string, invoice Invoice) (string, Invoice) { return id, invoice }
	return newApp("billing-1", chain.NewMap[string, Invoice]("invoices"), unchanged)
}

// V2 returns the second version, which moves the invoices to the map "invoices-2".
func V2() chain.App {
	old := chain.NewMap[string, Invoice]("invoices")
	return newApp("billing-2", chain.MovedMap("invoices-2", old, addReference, nil), addReference)
}

func addReference(id string, invoice Invoice) (string, Invoice) {
	invoice.Reference = Reference(id)
	return id, invoice
}

func newApp(
	version string, invoices *chain.Map[string, Invoice], convert func(string, Invoice) (string, Invoice),
) chain.App {
	pay := func(ctx *chain.Context, m Pay) error {
		if err := ctx.Transfer(ctx.Sender(), m.To, Asset, chain.NewAmount(1)); err != nil {
			return err
		}
		id, invoice := convert(m.Invoice, Invoice{Payer: ctx.Sender()})
		return invoices.Set(ctx, id, invoice)
	}
	return chain.App{
		Name: "billing", Version: version, Genesis: genesis,
		Handlers: chain.Handlers{chain.Uses(invoices), chain.On("pay", pay)},
	}
}

// genesis funds the payers.
func genesis(ctx *chain.Context, _ *chain.Genesis) error {
	for payer := range Payers {
		if err := ctx.Mint(chain.PublicKey(block.KeyOf(Key(payer))), Asset, chain.NewAmount(Funds)); err != nil {
			return err
		}
	}
	return nil
}
