package shop

import "github.com/baton-ha/baton/node/chain"

// OffersQuery has the parameters of GET /v1/app/offers.
type OffersQuery struct {
	Asset string `json:"asset" help:"asset that is offered"`
}

// Listing is an entry of its answer.
type Listing struct {
	ID string `json:"id"`
	Lot
}

// offers returns the offers of an asset, the cheapest first.
func offers(r chain.Reader, q OffersQuery) (list []Listing, err error) {
	err = byPrice.Range(r, chain.Prefix(q.Asset), func(id string, lot Lot) (bool, error) {
		list = append(list, Listing{id, lot})
		return true, nil
	})
	return list, err
}
