package shop

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"time"

	"github.com/baton-ha/baton/node/chain"
)

// IndexSchema makes the market's table in the database of an indexer. The state forgets an offer when it is sold, so
// only the index knows the prices of the past.
func (App) IndexSchema() []string {
	return []string{
		`CREATE TABLE sales (height BIGINT, day TEXT, asset TEXT, seller TEXT, buyer TEXT, count NUMERIC,
			price NUMERIC)`,
		`CREATE VIEW daily_prices AS
		SELECT asset, day, sum(count) AS sold, min(price) AS low, max(price) AS high,
			round(sum(1.0 * count * price) / sum(1.0 * count), 2) AS average
		FROM sales GROUP BY asset, day`,
	}
}

// Index writes the sales of a block.
func (App) Index(ctx context.Context, db *sql.Tx, b *chain.FinalBlock) error {
	// In PostgreSQL, date(time) would depend on the time zone of the reader.
	day := time.UnixMilli(b.Header.TimeMs).UTC().Format(time.DateOnly)
	for _, tx := range b.Transactions {
		for _, e := range tx.Events {
			if e.Type != "sold" {
				continue
			}
			var s Sold
			if err := json.Unmarshal(e.Fields, &s); err != nil {
				return err
			}
			// SQL has no unsigned integers, so they travel as text.
			if _, err := db.ExecContext(ctx, `INSERT INTO sales VALUES ($1, $2, $3, $4, $5, $6, $7)`, b.Header.Height,
				day, s.Asset, s.Seller.String(), s.Buyer.String(), fmt.Sprint(s.Count),
				fmt.Sprint(s.Price)); err != nil {
				return err
			}
		}
	}
	return nil
}
